package instance

import (
	"strings"
	"testing"
)

func TestConsoleInputIsSentBeforeDetaching(t *testing.T) {
	sent := ""
	k := &escapeReader{r: strings.NewReader("root\x01\x01q\x01x\x01qmore")}
	detached := "not left"
	k.detach = func() { detached = sent }
	buffer := make([]byte, 100)
	for {
		n, err := k.Read(buffer)
		sent += string(buffer[:n])
		if err != nil {
			break
		}
	}
	if want := "root\x01qx"; sent != want || detached != want {
		t.Errorf("sent %q, and %q when the user left", sent, detached)
	}
}

package instance

import (
	"strings"
	"testing"
)

func TestKeysForTheConsoleAreSentBeforeTheUserLeaves(t *testing.T) {
	sent := ""
	k := &keys{from: strings.NewReader("root\x01\x01q\x01x\x01qmore")}
	left := "not left"
	k.leave = func() { left = sent }
	buffer := make([]byte, 100)
	for {
		n, err := k.Read(buffer)
		sent += string(buffer[:n])
		if err != nil {
			break
		}
	}
	if want := "root\x01qx"; sent != want || left != want {
		t.Errorf("sent %q, and %q when the user left", sent, left)
	}
}

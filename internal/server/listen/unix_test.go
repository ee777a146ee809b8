package listen

import (
	"net"
	"path/filepath"
	"testing"
)

func TestLingeringSocketTakesConnectionsUntilItIsClosedItself(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	ln, err := Unix(path, "")
	if err != nil {
		t.Fatal(err)
	}
	served := Linger(ln)
	served.Close()
	if _, err := served.Accept(); err == nil {
		t.Error("it still accepts")
	}
	conn, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ln.Close()
	if _, err := conn.Read(make([]byte, 1)); err == nil {
		t.Error("the waiting client was served")
	}
}

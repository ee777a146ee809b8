package main

import (
	"net"
	"os"
	"testing"

	"incusd/internal/daemon"
)

func TestDatabaseIsReadFromDiskIfTheDaemonEndsDuringTheCommand(t *testing.T) {
	dir, err := os.MkdirTemp("", "incusd") // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	t.Setenv("INCUS_DIR", dir)
	t.Setenv("INCUS_SOCKET", "")
	_, want := readDatabase(t.Context()) // the directory has no database
	listener, err := net.Listen("unix", daemon.DefaultPaths().Socket)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		if conn, err := listener.Accept(); err == nil {
			listener.Close()
			conn.Close()
		}
	}()
	if _, err := readDatabase(t.Context()); err == nil || want == nil || err.Error() != want.Error() {
		t.Errorf("got %v, want %v", err, want)
	}
}

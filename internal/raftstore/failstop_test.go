package raftstore

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// NewRaft writes the term in the goroutine of its caller, which ends if that fails.
func TestStartEndsWhenTheTermCannotBeWritten(t *testing.T) {
	cfg := Config{
		ID: "one", ClusterID: "c", Dir: filepath.Join(t.TempDir(), "replica"), Create: true, Bootstrap: true,
		Certificate: func() *tls.Certificate { return &tls.Certificate{} },
		Dial:        func(context.Context, string) (net.Conn, error) { return nil, errors.New("nobody is there") },
	}
	s, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	cfg.Create = false
	if err := cfg.validate(); err != nil {
		t.Fatal(err)
	}
	d, err := openForReading(cfg.Dir, newRaftLog(slog.New(slog.DiscardHandler)))
	if err != nil {
		t.Fatal(err)
	}
	s = newStore(cfg, d)
	done := make(chan error, 1)
	go func() { done <- s.start() }()
	select {
	case err := <-done:
		if err == nil || !strings.Contains(err.Error(), "write term and vote") {
			t.Errorf("the start came to: %v", err)
		}
	case <-time.After(10 * time.Second):
		t.Fatal("the start hangs")
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}

// A child process has a copy of each descriptor from its fork until its exec. Dup stands in for that.
func TestClosedReaderHoldsNoLockThroughACopyOfItsDescriptor(t *testing.T) {
	path := filepath.Join(t.TempDir(), "raft.db")
	writer, err := openFileLog(path, writeOptions())
	if err != nil {
		t.Fatal(err)
	}
	writer.Close()
	options, lock := readOptions()
	reader, err := openFileLog(path, options)
	if err != nil {
		t.Fatal(err)
	}
	reader.readLock = lock
	inherited, err := syscall.Dup(int(lock.file.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Close(inherited)
	reader.Close()
	if writer, err = openFileLog(path, writeOptions()); err != nil {
		t.Fatal(err)
	}
	writer.Close()
}

package network

import (
	"os"
	"path/filepath"
	"testing"
)

func TestOnlyAMissingTableProvesThatAChainIsGone(t *testing.T) {
	bin := t.TempDir()
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	for script, isGone := range map[string]bool{
		"echo 'Error: No such file or directory' >&2; exit 1":                             true,
		"echo 'Error: Operation not permitted (you must be root)' >&2; exit 1":            true,
		"echo 'netlink: Error: cache initialization failed: No buffer space' >&2; exit 1": false,
		"kill -9 $$": false,
		"exec yes":   false,
	} {
		if err := os.WriteFile(filepath.Join(bin, "nft"), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		removal, err := removalOf(t.Context(), chainID{table: "bridge incus", name: "in.net0"})
		if removal != "" || (err == nil) != isGone {
			t.Errorf("%s: got %q, %v", script, removal, err)
		}
	}
}

package network

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRemovalOfAChainFailsWhileNFTCannotListIt(t *testing.T) {
	m, path, broken := newTestManager(t, t.TempDir(), "c1"), os.Getenv("PATH"), t.TempDir()
	must(t, m.SetChain(t.Context(), Chain{Name: "doomed", Hook: "type filter hook input priority 0", Rules: []string{"counter"}}))
	t.Setenv("PATH", broken+":"+path)
	for _, script := range []string{
		"echo 'libnftables.so.1: cannot open shared object file: No such file or directory' >&2; exit 127", "kill -9 $$", "exec yes", "exit 0",
	} {
		must(t, os.WriteFile(filepath.Join(broken, "nft"), []byte("#!/bin/sh\n"+script+"\n"), 0o700))
		if m.SetChain(t.Context(), Chain{Name: "doomed"}) == nil {
			t.Errorf("%s: the removal has succeeded", script)
		}
		must(t, m.SetChain(t.Context(), Chain{Name: "absent"}))
	}
	t.Setenv("PATH", path)
	must(t, m.SetChain(t.Context(), Chain{Name: "doomed"}))
	if rules := shell(t, "nft list ruleset"); strings.Contains(rules, "doomed") {
		t.Errorf("the chain is left:\n%s", rules)
	}
}

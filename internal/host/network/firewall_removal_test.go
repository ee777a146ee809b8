package network

import (
	"os"
	"os/exec"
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

func TestRemovalOfABridgesRulesIsCheckedWithTheKernel(t *testing.T) {
	m, path, broken := newTestManager(t, t.TempDir(), "c1"), os.Getenv("PATH"), t.TempDir()
	program, err := exec.LookPath("nft")
	must(t, err)
	config := map[string]string{"ipv4.address": "10.75.1.1/24", "ipv4.nat": "true"}
	doomed, kept := Network{Name: "doomed", Config: config}, Network{Name: "kept", Config: config}
	must(t, m.setBridgeRules(t.Context(), doomed))
	must(t, m.setBridgeRules(t.Context(), kept))
	t.Setenv("PATH", broken)
	if m.removeRules(t.Context(), doomed) == nil {
		t.Error("the removal has succeeded without nft")
	}
	t.Setenv("PATH", broken+":"+path)
	for fault, cases := range map[string]string{
		"a change without effect": `list*) echo "$script" | NFT "$@" ;;`,
		"a truncated list":        `list*) printf 'table inet incus {\n\tchain pstrt.doomed {\n\t}\n' ;; *) echo "$script" | NFT "$@" ;;`,
	} {
		script := "#!/bin/sh\nscript=$(cat)\ncase $script in " + strings.ReplaceAll(cases, "NFT", program) + " esac\n"
		must(t, os.WriteFile(filepath.Join(broken, "nft"), []byte(script), 0o700))
		if m.removeRules(t.Context(), doomed) == nil {
			t.Errorf("the removal has succeeded despite %s", fault)
		}
	}
	t.Setenv("PATH", path)
	must(t, m.removeRules(t.Context(), doomed))
	if rules := shell(t, "nft list ruleset"); strings.Contains(rules, "pstrt.doomed") || !strings.Contains(rules, "pstrt.kept") {
		t.Errorf("the rules are:\n%s", rules)
	}
	must(t, m.removeRules(t.Context(), kept))
}

func TestInstallationOfAChainIsCheckedWithTheKernel(t *testing.T) {
	m, broken := newTestManager(t, t.TempDir(), "c1"), t.TempDir()
	must(t, os.WriteFile(filepath.Join(broken, "nft"), []byte("#!/bin/sh\ncat >/dev/null\n"), 0o700))
	t.Setenv("PATH", broken+":"+os.Getenv("PATH"))
	n := Network{Name: "unseen", Config: map[string]string{"ipv4.address": "10.75.1.1/24", "ipv4.nat": "true"}}
	if err := m.setBridgeRules(t.Context(), n); err == nil || !strings.Contains(err.Error(), "has not created") {
		t.Errorf("with an nft that does nothing: %v", err)
	}
}

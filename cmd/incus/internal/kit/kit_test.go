package kit

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"incusd/api"
)

func TestShellLoadsAnyValueAsText(t *testing.T) {
	dir := t.TempDir()
	const value = "it's $(touch ran) `touch ran` \"\\ # ;é"
	path := filepath.Join(dir, "kit.txt")
	c := api.BackupConnection{URL: value, Password: value, Environment: map[string]string{"RESTIC_REST_PASSWORD": value}}
	if err := Create(path, "x\ntouch ran", c); err != nil {
		t.Fatal(err)
	}
	shell := exec.Command("sh", "-ec", "set -a; . ./kit.txt; printenv RESTIC_REPOSITORY RESTIC_PASSWORD RESTIC_REST_PASSWORD; ls -A")
	shell.Dir = dir
	if out, err := shell.CombinedOutput(); err != nil || string(out) != strings.Repeat(value+"\n", 3)+"kit.txt\n" {
		t.Errorf("%v: %s", err, out)
	}
	if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
		t.Errorf("%v, %v", info, err)
	}
	if err := Create(path, "other", c); !os.IsExist(err) {
		t.Errorf("a second kit in the same file: %v", err)
	}
}

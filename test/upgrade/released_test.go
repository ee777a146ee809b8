package upgrade

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"incusd/test/servers"
)

// The commits of the releases, whose clusters must open in every later version. A clone may have no tags.
const (
	release010 = "450886d52e8a6188336fa547484c29343477de61" // store format 1
	release020 = "919139ca7fdb9337913fda25cd209c3c4b8bf37a" // store format 2
	release030 = "8d79d808b0d4a8cfb551261d56f4ae2ed6dd1dd6" // store format 3
	release040 = "cff31921f4feb9eb6bfaca46ec64153f2d85487a" // store format 4
)

// buildReleased returns a directory with the programs of the released commit. It skips the test where the
// commit is missing, as in a shallow clone or in sources without git.
func buildReleased(t *testing.T, released string) string {
	t.Helper()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	if err := exec.Command("git", "-C", root, "cat-file", "-e", released+"^{commit}").Run(); err != nil {
		t.Skipf("the commit %s is not in these sources: %v", released, err)
	}
	dir := t.TempDir()
	source, archive := filepath.Join(dir, "source"), filepath.Join(dir, "source.tar")
	if err := os.Mkdir(source, 0o755); err != nil {
		t.Fatal(err)
	}
	servers.Must(t, root, nil, "git", "archive", "--format=tar", "--output="+archive, released)
	servers.Must(t, source, nil, "tar", "-xf", archive)
	servers.Must(t, source, []string{"CGO_ENABLED=0"},
		"go", "build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", dir+"/", "./cmd/incusd", "./cmd/incus")
	return dir
}

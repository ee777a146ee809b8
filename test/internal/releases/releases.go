// Package releases builds the programs of earlier releases from the git history, for the tests in the directories of test.
package releases

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// The commits of the releases, whose clusters must open in every later version. A clone may have no tags.
const (
	V010 = "450886d52e8a6188336fa547484c29343477de61" // store format 1
	V020 = "919139ca7fdb9337913fda25cd209c3c4b8bf37a" // store format 2
	V030 = "8d79d808b0d4a8cfb551261d56f4ae2ed6dd1dd6" // store format 3
	V040 = "cff31921f4feb9eb6bfaca46ec64153f2d85487a" // store format 4
	V050 = "ba70df058d4e864db48a07eb5f62ba700c6c31e1" // store format 5
)

// sourceTree is the top directory of the repository.
const sourceTree = "../.."

// hasCommit is false in a shallow clone, and in sources without git.
func hasCommit(commit string) bool {
	return exec.Command("git", "-C", sourceTree, "cat-file", "-e", commit+"^{commit}").Run() == nil
}

// DownloadModules fills the module cache for Build, which runs in a network namespace without a route to the module proxy.
func DownloadModules() error {
	for _, released := range []string{V010, V020, V030, V040, V050} {
		if !hasCommit(released) {
			continue
		}
		if err := runGo(released, "list", "-deps", "-buildvcs=false", "./cmd/incusd", "./cmd/incus"); err != nil {
			return err
		}
	}
	return nil
}

// Build returns a directory with the programs of the released commit. It skips the test where the commit is missing.
func Build(t *testing.T, released string) string {
	t.Helper()
	if !hasCommit(released) {
		t.Skipf("the commit %s is not in these sources", released)
	}
	dir := t.TempDir()
	err := runGo(released, "build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", dir+"/", "./cmd/incusd", "./cmd/incus")
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// runGo runs the go command in a temporary copy of the sources of a commit.
func runGo(commit string, args ...string) error {
	source, err := os.MkdirTemp("", "incus-release")
	if err != nil {
		return err
	}
	defer os.RemoveAll(source)
	archive := filepath.Join(source, "source.tar")
	for _, cmd := range []*exec.Cmd{
		exec.Command("git", "-C", sourceTree, "archive", "--format=tar", "--output="+archive, commit),
		exec.Command("tar", "-C", source, "-xf", archive),
		exec.Command("go", append([]string{"-C", source}, args...)...),
	} {
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
		if output, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", cmd, err, output)
		}
	}
	return nil
}

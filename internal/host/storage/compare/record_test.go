package compare

import (
	"os"
	"path/filepath"
	"testing"
)

func TestRecordingIsComparedAfterTheSourceHasChanged(t *testing.T) {
	for _, knowsEntries := range []bool{false, true} {
		source, copy := twoTrees(t)
		known, at := new(Known), func(tree Tree, name string) string { return filepath.Join(tree.Path, name) }
		if knowsEntries {
			awaitSettled(t)
			compareTrees(t, source, copy, Options{Known: known})
		}
		must(t, overwrite(at(source, "a/b/data"), 0, []byte("sent")), overwrite(at(copy, "a/b/data"), 0, []byte("sent")),
			overwrite(at(source, "a.b/one"), 0, []byte("?")), os.Chmod(at(copy, "a/b"), 0o755))
		begun := NextTick()
		recording, err := Record(t.Context(), source, known)
		must(t, err, overwrite(at(source, "a/b/data"), 0, []byte("later")), overwrite(at(source, "a.b/one"), 0, []byte("1")),
			os.WriteFile(at(source, "a/b/new"), nil, 0o600))
		result := compareTrees(t, source, copy, Options{Known: known, Recording: recording, ChangesFrom: begun})
		requireDifferences(t, result, "/a.b/one has other content")
		if result.Excused {
			t.Error("a later change has left an entry uncompared")
		}
	}
}

package restic_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"incusd/internal/host/restic"
)

// largest returns the pack with the file data of a small repository.
func largest(t *testing.T, packs []string) string {
	return slices.MaxFunc(packs, func(a, b string) int {
		first, err := os.Stat(a)
		must(t, err)
		second, err := os.Stat(b)
		must(t, err)
		return int(first.Size() - second.Size())
	})
}

func TestRepairedSnapshotIsTruncatedAndAnEditedOneIsNot(t *testing.T) {
	for name, c := range map[string]struct {
		edit func(f *fixture)
		want bool
	}{
		"a new tag":  {func(f *fixture) { f.restic("tag", "--add", "keep") }, false},
		"a new time": {func(f *fixture) { f.restic("rewrite", "--forget", "--new-time", "2020-01-01 00:00:00") }, false},
		"a lost pack": {func(f *fixture) {
			pack := largest(f.t, f.files("data/*"))
			flipBit(f.t, pack)
			repair := f.command("repair", "packs", filepath.Base(pack))
			repair.Dir = f.t.TempDir() // for its copy of the pack
			must(f.t, repair.Run())
			f.restic("repair", "snapshots", "--forget")
		}, true},
		"a lost link":      {func(f *fixture) { f.restic("rewrite", "--forget", "--exclude", "link") }, true},
		"a lost directory": {func(f *fixture) { f.restic("rewrite", "--forget", "--exclude", "empty") }, true},
	} {
		t.Run(name, func(t *testing.T) {
			f, source := newFixture(t), dirWith(t, 100_000)
			must(t, os.Link(source+"/data", source+"/second-name"))
			must(t, os.Symlink("data", source+"/link"))
			must(t, os.Mkdir(source+"/empty", 0o700))
			saved := f.save(restic.Backup{
				Host: "web", Files: map[string][]byte{"index.json": []byte("{}")}, Trees: map[string]string{"volumes/pool/data": source},
			})
			c.edit(f)
			listed, err := f.Snapshots(t.Context(), f.repo, restic.Filter{})
			if err != nil || len(listed) != 1 || listed[0].Original != saved.ID {
				t.Fatalf("listed %+v: %v", listed, err)
			}
			if got, err := f.IsTruncated(t.Context(), f.repo, listed[0]); got != c.want || err != nil {
				t.Errorf("the snapshot %+v is truncated: %t, %v", listed[0], got, err)
			}
		})
	}
}

func TestMissingPackIsDamageForEveryCommandThatFindsIt(t *testing.T) {
	f := newFixture(t)
	f.save(tree(dirWith(t, 100_000)))
	must(t, os.Remove(largest(t, f.files("data/*"))))
	refused(t, f.Check(t.Context(), f.repo, 0, 0, nil), restic.ErrDamaged)
	refused(t, f.Prune(t.Context(), f.repo), restic.ErrDamaged)
}

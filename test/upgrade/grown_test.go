package upgrade

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

// upgradeGrown opens the data of a released server in which one volume was changed often. The released build keeps
// each of these changes twice, whole: in its log, and among the answers to requests.
func upgradeGrown(t *testing.T, bin string) {
	s := servers.New(t, bin, 1)[0]
	s.Start()
	s.Incus("storage", "create", "local", "dir")
	s.Incus("storage", "volume", "create", "local", "photos")
	const changes = 330
	for i := range changes {
		config := map[string]string{}
		for key := range 4 {
			config[fmt.Sprintf("user.%d", key)] = fmt.Sprint(i, strings.Repeat("x", 60000))
		}
		s.Put("/1.0/storage-pools/local/volumes/custom/photos", map[string]any{"config": config})
	}
	if size := onDisk(s); size < changes*200_000 {
		t.Fatalf("the released server has only %d bytes on the disk", size)
	}
	before := content(t, s)
	s.Restart(binaries.Dir)
	if err := same(before, s); err != nil {
		t.Fatal(err)
	}
	servers.Eventually(t, "what is not needed leaves the disk", func() error {
		if size := onDisk(s); size > 24<<20 {
			return fmt.Errorf("there are %d bytes", size)
		}
		return nil
	})
	if backup := s.Incus("admin", "cluster", "backup", "-"); len(backup) > 5<<20 {
		t.Errorf("a backup has %d bytes", len(backup))
	}
	s.Restart(binaries.Dir)
	if err := same(before, s); err != nil {
		t.Fatal(err)
	}
}

// onDisk is the size of all files of the replicated store.
func onDisk(s *servers.Server) (size int64) {
	s.T.Helper()
	err := filepath.WalkDir(filepath.Join(s.Dir, "database", "global"), func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil // what is being written may be gone by now
		}
		if info, err := entry.Info(); err == nil {
			size += info.Size()
		}
		return nil
	})
	if err != nil {
		s.T.Fatal(err)
	}
	return size
}

package exports

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/durable/reserve"
)

// fakeVolumes has one volume, whose ID is its directory.
type fakeVolumes struct {
	current string
	err     error
}

func (v *fakeVolumes) Current() (string, error) { return v.current, nil }

func (v *fakeVolumes) Mount(_ context.Context, id string) (string, error) { return id, v.err }

func (v *fakeVolumes) Guard(context.Context, string) (*reserve.Guard, error) { return nil, nil }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func storeConfig(t *testing.T, volumes *fakeVolumes) StoreConfig {
	return StoreConfig{Dir: filepath.Join(t.TempDir(), "backups"), Volumes: volumes, Now: time.Now, ClockAgrees: func(context.Context) bool { return true }, Log: slog.New(slog.DiscardHandler)}
}

// begin writes a backup of the parent "p", and does not commit it.
func begin(t *testing.T, s *Store, backup api.Backup) Stored {
	t.Helper()
	b, err := s.reserve(Stored{Backup: backup, Parent: "p"})
	must(t, err)
	must(t, s.write(t.Context(), b, nil, func(w io.Writer) error { _, err := io.WriteString(w, b.Name); return err }))
	return b
}

func requireBackups(t *testing.T, s *Store, files int, want ...string) {
	t.Helper()
	var got []string
	for _, b := range s.List("p") {
		got = append(got, b.Name)
	}
	if entries, _ := os.ReadDir(s.cfg.Dir); !slices.Equal(got, want) || len(entries) != files {
		t.Fatalf("got %q in %d files, want %q in %d", got, len(entries), want, files)
	}
}

func TestWrongClockExpiresNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := storeConfig(t, &fakeVolumes{})
		cfg.ClockAgrees = func(context.Context) bool { return false }
		s := OpenStore(cfg)
		b := begin(t, s, api.Backup{ExpiresAt: time.Now().Add(time.Hour)})
		if !s.Has("p") {
			t.Error("a backup that is being written does not count")
		}
		must(t, s.commit(b))
		go s.Run(t.Context(), func(Stored) {})
		time.Sleep(2 * time.Hour)
		requireBackups(t, s, 2, "backup0")
	})
}

func TestARestartKeepsCompleteBackupsUntilTheyExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := storeConfig(t, &fakeVolumes{})
		s := OpenStore(cfg)
		first := begin(t, s, api.Backup{})
		must(t, s.commit(begin(t, s, api.Backup{ExpiresAt: time.Now().Add(time.Hour)})))
		begin(t, s, api.Backup{Name: "interrupted"})
		must(t, s.commit(first))
		if err := s.Rename(first, "interrupted"); !errors.Is(err, api.Conflict) {
			t.Errorf("a name that is being written was taken: %v", err)
		}
		must(t, s.Rename(first, "a"))

		s = OpenStore(cfg)
		expired := make(chan string, 1)
		go s.Run(t.Context(), func(b Stored) { expired <- b.Name })
		synctest.Wait()
		requireBackups(t, s, 4, "a", "backup1")
		if start, name := time.Now(), <-expired; name != "backup1" || time.Since(start) != time.Hour {
			t.Errorf("%s expired after %v", name, time.Since(start))
		}
		requireBackups(t, s, 2, "a")
		must(t, s.Purge(t.Context(), "p"))
		requireBackups(t, s, 0)
	})
}

func TestAnArchiveInAVolumeIsNotTrustedAndIsDeletedWhenThatIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		volumes := &fakeVolumes{current: t.TempDir()}
		cfg := storeConfig(t, volumes)
		s := OpenStore(cfg)
		b := begin(t, s, api.Backup{})
		must(t, s.commit(b))
		path := filepath.Join(volumes.current, b.ID+".backup")
		must(t, errors.Join(os.Remove(path), os.Symlink(s.record(b, completeSuffix), path)))
		if _, err := s.Open(t.Context(), b); !errors.Is(err, api.NotFound) {
			t.Errorf("a link was followed: %v", err)
		}

		volumes.current, volumes.err = "", api.Unavailable
		must(t, s.Delete(t.Context(), b))
		requireBackups(t, s, 1)
		volumes.err = nil
		s = OpenStore(cfg)
		go s.Run(t.Context(), nil)
		synctest.Wait()
		requireBackups(t, s, 0)
		if _, err := os.Lstat(path); err == nil {
			t.Error("the archive is still there")
		}
	})
}

func TestABackupLeavesTheReserveOfItsDisk(t *testing.T) {
	cfg := storeConfig(t, &fakeVolumes{})
	disk := filepath.Dir(cfg.Dir)
	if err := unix.Mount("tmpfs", disk, "tmpfs", 0, "size=32M"); err != nil {
		t.Skipf("cannot mount a tmpfs: %v", err)
	}
	defer unix.Unmount(disk, unix.MNT_DETACH)
	s := OpenStore(cfg)
	b, err := s.reserve(Stored{Parent: "p"})
	must(t, err)
	err = s.write(t.Context(), b, nil, func(w io.Writer) (err error) {
		for chunk := make([]byte, 64<<10); err == nil; {
			_, err = w.Write(chunk)
		}
		return err
	})
	if !errors.Is(err, api.DiskFull) {
		t.Errorf("got %v before the disk was full", err)
	}
	must(t, os.WriteFile(disk+"/database", make([]byte, 1<<20), 0o600))
	s.abandon(t.Context(), b)
	requireBackups(t, s, 0)
}

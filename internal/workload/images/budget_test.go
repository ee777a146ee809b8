package images

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/base/durable/reserve"
)

func TestUnpackingStopsAtTheLimit(t *testing.T) {
	const limit = 64 << 10
	big := strings.Repeat("x", 5*limit)
	var empty, templates []entry
	for n := range 200 {
		empty = append(empty, entry{name: fmt.Sprint("rootfs/", n)})
		templates = append(templates, entry{name: fmt.Sprint("templates/", n)})
	}
	m := newCluster(t).member("id1")
	unified := func(more ...entry) string { return m.mustAdd("", gzipped(tarOf(t, tiny(more...)...))) }
	if err := m.Unpack(t.Context(), unified(entry{name: "rootfs/half", body: big[:limit/2]}), t.TempDir(), limit, func(string) {}); err != nil {
		t.Errorf("an image that fits: %v", err)
	}
	for name, fingerprint := range map[string]string{
		"large file":           unified(entry{name: "rootfs/big", body: big[:limit]}),
		"many inodes":          unified(empty...),
		"many templates":       unified(templates...),
		"implicit directories": unified(entry{name: "rootfs/" + strings.Repeat("d/", 200) + "f"}),
		"skipped entry":        unified(entry{name: "other", body: big}),
		"split":                m.mustAdd(form(t, tarOf(t, tiny()...), tarOf(t, entry{name: "big", body: big[:limit]}))),
	} {
		if err := m.Unpack(t.Context(), fingerprint, t.TempDir(), limit, func(string) {}); !errors.Is(err, api.ProjectLimit) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestSquashfsIsChargedForItsDataOnly(t *testing.T) {
	if _, err := exec.LookPath("mksquashfs"); err != nil {
		t.Skip(err)
	}
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "rootfs")
	data, hole := filepath.Join(dir, "data"), filepath.Join(dir, "hole")
	err := errors.Join(os.WriteFile(data, []byte(strings.Repeat("x", 600<<10)), 0o600), os.Link(data, data+"2"),
		os.WriteFile(hole, nil, 0o600), os.Truncate(hole, 8<<20), exec.Command("mksquashfs", dir, file).Run())
	rootfs, unread := os.ReadFile(file)
	if err := errors.Join(err, unread); err != nil {
		t.Fatal(err)
	}
	m := newCluster(t).member("id1")
	fingerprint := m.mustAdd(form(t, tarOf(t, tiny()...), rootfs))
	for limit, want := range map[int64]error{1 << 20: nil, 512 << 10: api.ProjectLimit} {
		if err := m.Unpack(t.Context(), fingerprint, t.TempDir(), limit, func(string) {}); !errors.Is(err, want) {
			t.Errorf("limit %d: %v, want %v", limit, err, want)
		}
	}
}

func TestUnpackingLeavesSpaceForTheDatabase(t *testing.T) {
	m := newCluster(t).member("id1")
	disk := t.TempDir()
	if err := unix.Mount("tmpfs", disk, "tmpfs", 0, "size=8m"); err != nil {
		t.Skipf("cannot mount a tmpfs: %v", err)
	}
	defer unix.Unmount(disk, unix.MNT_DETACH)
	guard := (&reserve.Keeper{Database: disk}).Guard(reserve.Destination{Dir: disk, Flush: func(string) error { return nil }})
	fingerprint := m.mustAdd("", gzipped(tarOf(t, tiny(entry{name: "rootfs/big", body: strings.Repeat("x", 7900<<10)})...)))
	err := m.Unpack(reserve.NewContext(t.Context(), guard), fingerprint, disk, 0, func(string) {})
	if !errors.Is(err, api.DiskFull) || !strings.Contains(err.Error(), "must stay free") {
		t.Errorf("an image that fits only with the reserve: %v", err)
	}
}

func TestReserveScalesWithTheDisk(t *testing.T) {
	for size, want := range map[int64]int64{100 << 20: 5 << 20, 1 << 40: 256 << 20} {
		if got := (durable.Space{Total: size}).Headroom(); got != want {
			t.Errorf("a disk of %d bytes reserves %d, want %d", size, got, want)
		}
	}
}

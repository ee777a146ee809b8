package format

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/base/allowance"
)

// A testDisk has room for some bytes.
type testDisk struct {
	room, reserved int64
	file           *os.File
}

func (d *testDisk) Create() (_ *os.File, err error) {
	if d.file, err = os.CreateTemp("", "spool"); err != nil {
		return nil, err
	}
	return d.file, os.Remove(d.file.Name())
}

func (d *testDisk) Reserve(n int64) error {
	if d.reserved += n; d.reserved > d.room {
		return api.Errorf(api.ProjectLimit, "no room")
	}
	return nil
}

func open(t *testing.T, archive []byte) *Reader {
	t.Helper()
	r, err := Open(t.Context(), allowance.Unlimited, bytes.NewReader(archive), nil, nil)
	must(t, err)
	t.Cleanup(r.Close)
	return r
}

func configWith(autostart string) string {
	return "{container: {config: {boot.autostart: " + autostart + "}}, snapshots: [{name: c/_tmp}]}"
}

func indexWith(autostart string) entry {
	return file("index.yaml", "{name: c, type: container, snapshots: [_tmp], config: "+configWith(autostart)+"}")
}

func TestArchivesOfOtherLayoutsAreImported(t *testing.T) {
	needRoot(t)
	snapshot, current := file("snapshots/_tmp/rootfs/f", "old"), file("container/rootfs/f", "new")
	edited, top := file("container/backup.yaml", configWith("false")), dir("")
	lxd4 := file("index.yaml", "{name: c, backend: dir, snapshots: [_tmp]}")
	lxd6 := "{version: 2, instance: {config: {boot.autostart: 'false', user.day: 2020-01-01}}, snapshots: [{name: _tmp}], volumes: [{name: c}], pools: [{}]}"
	const differs = `backup/index.yaml and backup/container/backup.yaml differ in "boot.autostart"`
	for name, c := range map[string]struct {
		entries []entry
		warning string
	}{
		"as exported":          {[]entry{indexWith("false"), snapshot, edited, current}, ""},
		"LXD 4":                {[]entry{lxd4, snapshot, dir("container"), edited, current}, ""},
		"LXD 6":                {[]entry{file("index.yaml", "{type: container, snapshots: [_tmp], config: "+lxd6+"}"), snapshot, file("container/backup.yaml", lxd6), current}, ""},
		"index last":           {[]entry{current, snapshot, indexWith("false")}, ""},
		"sorted and edited":    {[]entry{top, dir("container"), edited, current, indexWith("true"), dir("snapshots"), snapshot}, differs},
		"repacked and edited":  {[]entry{top, indexWith("true"), snapshot, current, edited}, differs},
		"both files first":     {[]entry{indexWith("true"), edited, snapshot, current}, differs},
		"interleaved":          {[]entry{dir("container/rootfs"), snapshot, current, indexWith("false")}, ""},
		"a stray file":         {[]entry{indexWith("false"), snapshot, file("README", "x"), current, file("z", "")}, ""},
		"an unlisted snapshot": {[]entry{file("snapshots/gone/rootfs/f", ""), snapshot, current, indexWith("false")}, `ignored: ["backup/snapshots/gone"]`},
		"aliases":              {[]entry{file("index.yaml", "{x: &c "+configWith("false")+", snapshots: [_tmp], config: *c}"), snapshot, current}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			archive, into := gzipped(tarOfEntries(t, c.entries...)), t.TempDir()
			r := open(t, archive)
			warnings := strings.Join(r.Warnings, "\n")
			if got := r.Index.Config.Container.Config["boot.autostart"]; got != "false" || !strings.Contains(warnings, c.warning) || (warnings == "") != (c.warning == "") {
				t.Errorf("boot.autostart is %q, with the warnings %q", got, warnings)
			}
			must(t, unpackAll(t.Context(), archive, into, 0))
			for s, want := range []string{"old", "new"} {
				if got, err := os.ReadFile(fmt.Sprintf("%s/%d/rootfs/f", into, s)); string(got) != want {
					t.Errorf("state %d has %q, %v", s, got, err)
				}
			}
		})
	}
}

func TestAConfigFileThatDiffersTooLateIsRefused(t *testing.T) {
	needRoot(t)
	snapshot, current := file("snapshots/_tmp/rootfs/f", ""), file("container/rootfs/f", "")
	for config, want := range map[string]string{
		configWith("false"): `backup/index.yaml and backup/container/backup.yaml of the archive differ in "boot.autostart"`,
		strings.Replace(configWith("true"), "c/_tmp", "_tmp, profiles: [p]", 1): `differ in "_tmp/profiles"`,
		"{container: [": "backup.yaml: line 1",
		configWith("true, volatile.last_state.power: RUNNING"): "<nil>",
	} {
		edited := file("container/backup.yaml", config)
		for _, entries := range [][]entry{{snapshot, edited, current}, {current, edited, snapshot}, {current, snapshot, edited}} {
			err := unpackAll(t.Context(), tarOfEntries(t, append([]entry{indexWith("true")}, entries...)...), t.TempDir(), 0)
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	}
}

func TestAVolumeOfLXD6IsImported(t *testing.T) {
	const index = "{type: custom, snapshots: [s], config: {version: 2, volumes: [{name: v, content_type: block, snapshots: [{name: s, description: d}]}]}}"
	x := open(t, tarOf(t, index, file("volume.img", ""))).Index
	if !x.IsBlock() || x.Config.Volume.Name != "v" || x.Config.VolumeSnapshots[0].Description != "d" {
		t.Errorf("got %+v", x.Config)
	}
}

func TestAnOptimizedArchiveOfLXD4NamesTheCause(t *testing.T) {
	for _, index := range []string{"{name: c, optimized: true}", "{name: c}"} {
		_, err := Open(t.Context(), allowance.Unlimited, bytes.NewReader(tarOf(t, index, file("container.bin", "x"))), nil, nil)
		if err == nil || !strings.Contains(api.AsError(err).Hint, "without --optimized-storage") {
			t.Errorf("%s: %v", index, err)
		}
	}
}

func TestTheStreamsOfARepackedArchiveAreReordered(t *testing.T) {
	const index = "{type: custom, optimized: true, snapshots: [s, s_a], config: {volume: {content_type: block}, volume_snapshots: [{name: s}, {name: s_a}]}}"
	const header = "subvolumes: [{path: /, snapshot: s}, {path: /z, snapshot: s}, {path: /b-c/d, snapshot: s}, {path: /, snapshot: s_a}, {path: /}, {path: /n}]"
	want := []string{"optimized_header.yaml", "volume-snapshots/s.bin", "volume-snapshots/s_z.bin", "volume-snapshots/s_b--c-d.bin", "volume-snapshots/s_a.bin", "volume.bin", "volume_n.bin"}
	entries := []entry{dir(""), file("index.yaml", index)}
	for _, name := range slices.Backward(want) {
		entries = append(entries, file(name, header))
	}
	r := open(t, tarOfEntries(t, entries...))
	for _, name := range want {
		head, err := r.Streams().Next()
		must(t, err)
		if content, _ := io.ReadAll(r.Streams()); head.Name != "backup/"+name || string(content) != header {
			t.Errorf("got %s with %q, want %s", head.Name, content, name)
		}
	}
	must(t, r.Finish())
}

func TestARepackedZFSArchiveNeedsNoHeader(t *testing.T) {
	r := open(t, tarOfEntries(t, file("volume.bin", "x"), file("index.yaml", "{type: custom, optimized: true, config: {volume: {}}}")))
	if head, err := r.Streams().Next(); err != nil || head.Name != "backup/volume.bin" {
		t.Errorf("got %v, %v", head, err)
	}
}

func TestOnlyAnArchiveInAnotherOrderTakesDiskSpace(t *testing.T) {
	needRoot(t)
	const index = "{type: custom, config: {volume: {}}}"
	content := strings.Repeat("x", spoolMemory) + strings.Repeat("\x00", 2*spoolMemory)
	ordered, appended := tarOf(t, index, file("volume/f", content)), tarOfEntries(t, file("volume/f", content), file("index.yaml", index))
	for _, c := range []struct {
		archive []byte
		room    int64
		want    error
	}{{ordered, 0, nil}, {appended, spoolMemory + 1<<20, nil}, {appended, 1 << 20, api.ProjectLimit}} {
		disk, into := &testDisk{room: c.room}, t.TempDir()
		r, err := Open(t.Context(), allowance.Unlimited, bytes.NewReader(c.archive), disk, nil)
		if !errors.Is(err, c.want) {
			t.Fatalf("with %d bytes of room: %v", c.room, err)
		}
		if err == nil {
			s, err := r.Next()
			must(t, errors.Join(err, r.Unpack(t.Context(), s, into, 0), r.Finish()))
			if got, _ := os.ReadFile(into + "/f"); string(got) != content {
				t.Errorf("the file differs, and has %d bytes", len(got))
			}
			r.Close()
		}
		if disk.file != nil && disk.file.Close() == nil {
			t.Error("the spool is still open")
		}
	}
}

func TestEveryTruncationOfASpooledArchiveIsNoticed(t *testing.T) {
	needRoot(t)
	plain := tarOfEntries(t, file("volume-snapshots/s/f", "one"), file("index.yaml", volumeIndex), file("volume/f", "two"), file("volume/g", "three"))
	for n := 512; n < len(plain); n += 256 {
		if err := unpackAll(t.Context(), gzipped(plain[:n]), t.TempDir(), 0); err == nil || !strings.Contains(err.Error(), "truncated") {
			t.Errorf("%d of %d bytes: %v", n, len(plain), err)
		}
	}
}

func TestAnIndexOfAnEarlierReleaseWithALeadingTabIsRead(t *testing.T) {
	const index = `config:
  container:
    config:
      user.a: |-
        	x
        y
      user.b: |
        not a header: |
          	z
    description: |+
      	d

  snapshots:
    - description: |-
        	s
        t
`
	x, err := parseIndex([]byte(index))
	must(t, err)
	c := x.Config.Container
	got := []string{c.Config["user.a"], c.Config["user.b"], c.Description, x.Config.Snapshots[0].Description}
	if want := []string{"\tx\ny", "not a header: |\n  \tz\n", "\td\n\n", "\ts\nt"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSettingsCostLittleToCompareAndCannotRepeat(t *testing.T) {
	device := api.ConfigMap{}
	for n := range 1000 {
		device[fmt.Sprint(n)] = "x"
	}
	long := Config{Container: &api.Instance{InstancePut: api.InstancePut{Devices: map[string]api.ConfigMap{strings.Repeat("d", 1<<20): device}}}}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	differences := describeDifferences(long.settings(), nil)
	runtime.ReadMemStats(&after)
	if used := after.TotalAlloc - before.TotalAlloc; used > 100<<20 || !strings.HasSuffix(differences, "and 996 more") {
		t.Errorf("%d bytes for %s", used, differences)
	}

	archive := tarOfEntries(t, slices.Repeat([]entry{indexWith("true")}, 20)...)
	_, err := Open(t.Context(), allowance.Unlimited, bytes.NewReader(archive), nil, nil)
	if !strings.Contains(fmt.Sprint(err), "more than 8 files with settings") {
		t.Errorf("a repeated index: %v", err)
	}
}

package oci

import (
	"archive/tar"
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"incusd/internal/base/allowance"
	"incusd/internal/testenv/registry"
)

func liveHeap() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestEntriesOfALayerTakeLittleMemory(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("layers have files of root")
	}
	const entries, bytesPerEntry = 4100, 80
	var blob bytes.Buffer
	w := tar.NewWriter(&blob)
	for n := range entries {
		if err := w.WriteHeader(&tar.Header{Name: fmt.Sprintf("%s%0120d", []string{"", whiteout}[n%2], n)}); err != nil {
			t.Fatal(err)
		}
	}
	var seen, first, last int
	root, err := NewRootFS(filepath.Join(t.TempDir(), "root"), MaxSize, func(int64) error {
		seen++
		switch seen {
		case 1:
			first = liveHeap()
		case entries:
			last = liveHeap()
		}
		return nil
	}, allowance.Unlimited)
	if err != nil {
		t.Fatal(err)
	}
	if err := root.Apply(t.Context(), Layer{diffID: digestOf(blob.Bytes())}, &blob); err != nil {
		t.Fatal(err)
	}
	if got := (last - first) / entries; got <= 0 || got > bytesPerEntry {
		t.Errorf("an entry takes %d bytes", got)
	}
}

// Some builders replace a directory by a link, and add whiteouts for its former files.
func TestWhiteoutDeletesNothingThroughALink(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("layers have files of root")
	}
	root, err := NewRootFS(filepath.Join(t.TempDir(), "root"), MaxSize, func(int64) error { return nil }, allowance.Unlimited)
	if err != nil {
		t.Fatal(err)
	}
	for _, files := range [][]registry.File{
		{{Name: "target/file"}, {Name: "link/file"}},
		{registry.Symlink("link", "target"), {Name: "link/.wh.file"}, {Name: "link/.wh..wh..opq"}},
	} {
		blob := registry.Tar(t, files...)
		if err := root.Apply(t.Context(), Layer{diffID: digestOf(blob)}, bytes.NewReader(blob)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := os.Stat(root.dir + "/target/file"); err != nil {
		t.Error(err)
	}
}

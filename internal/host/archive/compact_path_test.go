package archive

import (
	"archive/tar"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"
)

//test:norace
func TestHardLinksInADeepDirectoryTakeLittleMemory(t *testing.T) {
	top, deep := t.TempDir(), strings.Repeat(strings.Repeat("d", 255)+"/", 100)
	root, err := os.OpenRoot(top)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	err = root.MkdirAll(deep, 0o755)
	for n := range 400 {
		name := fmt.Sprint("z", n)
		err = errors.Join(err, root.WriteFile(name, nil, 0o644), root.Link(name, deep+name))
	}
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	err = errors.Join(err, Walk(t.Context(), top, "/", func(head *tar.Header) error {
		if head.Name == "z0" && head.Linkname == deep+"z0" {
			runtime.GC()
			runtime.ReadMemStats(&after)
		}
		return nil
	}))
	if err != nil || after.HeapAlloc == 0 || after.HeapAlloc > before.HeapAlloc+2<<20 {
		t.Errorf("the heap has grown from %d to %d bytes: %v", before.HeapAlloc, after.HeapAlloc, err)
	}
}

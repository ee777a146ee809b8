package backups

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"incusd/api"
)

func TestEveryWayToInflateABackupIsRecognized(t *testing.T) {
	const mebibyte, gibibyte = 1 << 20, 1 << 30
	sparse := func(count int, length int64) func(string) error {
		return func(dir string) (err error) {
			for n := range count {
				name := filepath.Join(dir, fmt.Sprint("file", n))
				err = errors.Join(err, os.WriteFile(name, nil, 0o600), os.Truncate(name, length))
			}
			return err
		}
	}
	links := func(dir string) error {
		first := filepath.Join(dir, "file0")
		err := os.WriteFile(first, []byte(strings.Repeat("data", mebibyte/4)), 0o600)
		for n := range 400 {
			err = errors.Join(err, os.Link(first, fmt.Sprint(first, n)))
		}
		return err
	}
	for name, c := range map[string]struct {
		plant             func(dir string) error
		size              string
		inflated, refused bool
	}{
		"a small sparse file":          {sparse(1, 100*mebibyte), "30MiB", false, false},
		"a file just below the limit":  {sparse(1, 30*gibibyte), "30MiB", true, false},
		"a file just above the limit":  {sparse(1, 30*gibibyte+1), "30MiB", true, true},
		"many small sparse files":      {sparse(400, 100*mebibyte), "30MiB", true, true},
		"hard links":                   {links, "", true, false},
		"the longest lastlog":          {sparse(1, 292<<32), "10GiB", true, false},
		"beyond the limit of exports":  {sparse(3, 1<<40), "10GiB", true, true},
		"the same on a disk unlimited": {sparse(3, 1<<40), "", true, true},
	} {
		v := indexVolume{Pool: "local"}
		v.Name, v.Config = "data", api.ConfigMap{"size": c.size}
		from := &source{index: index{Volumes: []indexVolume{v}}, trees: map[string]string{v.tree(): t.TempDir()}}
		if err := c.plant(from.trees[v.tree()]); err != nil {
			t.Fatal(err)
		}
		volumes := from.measure(t.Context())
		err := volumes[0].checkLength()
		if isInflated(volumes) != c.inflated || errors.Is(err, api.ProjectLimit) != c.refused {
			t.Errorf("%s: %+v is inflated: %v; %v", name, volumes, isInflated(volumes), err)
		}
		if c.refused && !strings.Contains(err.Error(), `"/file`) {
			t.Errorf("%s: the error names no file: %v", name, err)
		}
	}

	reflinked := measuredVolume{size: 30 * mebibyte}
	reflinked.Total, reflinked.Allocated = 40*gibibyte, 40*gibibyte
	if !isInflated([]measuredVolume{reflinked}) || reflinked.checkLength() == nil {
		t.Error("files that report more blocks than their volume has are accepted")
	}
}

package images

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/state"
)

// instanceFolder returns a folder as an instance has it, with a file in which nothing repeats.
func instanceFolder(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	data := make([]byte, 1<<20)
	for i, n := 0, uint32(1); i < len(data); i++ {
		n = n*1664525 + 1013904223
		data[i] = byte(n >> 24)
	}
	if err := errors.Join(os.Mkdir(filepath.Join(dir, rootfs), 0o755), os.WriteFile(filepath.Join(dir, rootfs, "file"), data, 0o644)); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestImageOfAnInstanceIsWholeOrNotThere(t *testing.T) {
	folder, own := instanceFolder(t), api.ImageMetadata{Architecture: "x86_64", CreationDate: 1767312000}
	wanted := func() Publication { return Publication{Wanted: Wanted{Project: api.DefaultProject}} }
	for why, try := range map[string]func(*member) error{
		"the project has no room": func(m *member) error {
			m.must(state.KindProjectCreate, state.ProjectCreate{Project: state.Project{Name: "small", Config: map[string]string{"features.images": "true", "limits.disk": "100kB"}}})
			p := wanted()
			p.Project = "small"
			_, err := m.Publish(t.Context(), folder, own, p, nil, func(string) {})
			if !errors.Is(err, api.ProjectLimit) {
				t.Errorf("it is refused by %v", err)
			}
			return err
		},
		"it is interrupted": func(m *member) error {
			ctx, cancel := context.WithCancel(t.Context())
			_, err := m.Publish(ctx, folder, own, wanted(), nil, func(string) { cancel() })
			return err
		},
		"there are no files": func(m *member) error {
			_, err := m.Publish(t.Context(), t.TempDir(), own, wanted(), nil, func(string) {})
			return err
		},
		"it cannot be compressed": func(m *member) error {
			p := wanted()
			p.Compression = "rar"
			_, err := m.Publish(t.Context(), folder, own, p, nil, func(string) {})
			return err
		},
	} {
		m := newCluster(t).member("id1")
		if try(m) == nil {
			t.Errorf("%s, and it does not fail", why)
		}
		present, err := m.present()
		left, err2 := filepath.Glob(filepath.Join(m.cfg.Dir, incoming, "*"))
		if len(present)+len(left) > 0 || err != nil || err2 != nil {
			t.Errorf("%s: there are %v %v, %v %v", why, present, left, err, err2)
		}
	}
}

func TestEqualInstancesHaveOneImageWhateverCompressesIt(t *testing.T) {
	m, folder := newCluster(t).member("id1"), instanceFolder(t)
	m.must(state.KindConfigSet, state.ConfigSet{Set: map[string]string{compressionKey: "zstd -1"}})
	own := api.ImageMetadata{Architecture: "x86_64", CreationDate: 1767312000, Properties: map[string]string{"a": "1", "b": "2"}}
	var shown []string
	for _, how := range []string{"", "gzip", "none", "split"} {
		p := Publication{Wanted: Wanted{Project: api.DefaultProject, Properties: map[string]string{"b": ""}}, Compression: how}
		if p.Split = how == "split"; p.Split {
			p.Compression = ""
		}
		first, err := m.Publish(t.Context(), folder, own, p, nil, func(text string) { shown = append(shown, text) })
		if err != nil {
			t.Fatal(err)
		}
		if second, err := m.Publish(t.Context(), folder, own, p, nil, func(string) {}); !errors.Is(err, api.Conflict) || second != first {
			t.Errorf("%q: once more it is %s and not %s, %v", how, second, first, err)
		}
		row, _ := m.Local().Image(api.DefaultProject, first)
		if len(row.Properties) != 1 || row.Properties["a"] != "1" {
			t.Errorf("it has the properties %v", row.Properties)
		}
		into := t.TempDir()
		if err := m.Unpack(t.Context(), first, into, 0, func(string) {}); err != nil {
			t.Error(err)
		}
		if info, err := os.Stat(filepath.Join(into, rootfs, "file")); err != nil || info.Size() != 1<<20 {
			t.Errorf("unpacked it has %v, %v", info, err)
		}
	}
	if len(shown) == 0 || !strings.HasPrefix(shown[0], "Image pack: ") || !strings.Contains(shown[0], "% (") {
		t.Errorf("it shows %q", shown)
	}
}

package images

import (
	"bytes"
	"path/filepath"
	"strings"
	"testing"

	"incusd/internal/state"
	"incusd/internal/testenv/registry"
)

func (m *member) importFile(project string, data []byte) (*state.Image, error) {
	im, err := m.ReceiveImport(m.t.Context(), project, "", bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	err = im.Run(m.t.Context(), Wanted{Project: project, Fingerprint: printOf(data)}, nil, func(string) {})
	row, _ := m.Local().Image(project, im.Upload.Fingerprint)
	return row, err
}

func foreign(t *testing.T) registry.Image {
	image := version(t, "foreign")
	image.Architecture = "s390x"
	return image
}

func TestEachKindOfArchiveBecomesTheSameImage(t *testing.T) {
	m, _ := withRegistry(t)
	image, want := registry.LayerCases(t)
	repeated := registry.Uncompressed(registry.Tar(t, registry.File{Name: "version", Body: "repeated"}))
	image = image.With(repeated).With(version(t, "between").Layers[0]).With(repeated)
	image.Config.Cmd = []string{"serve"}
	want["version"] = "repeated"
	const tag = "r.example/team/app:1"
	legacy := registry.Tar(t, registry.LegacyDockerArchive(t, tag, image)...)
	fingerprints := map[string]bool{}
	for project, data := range map[string][]byte{
		"legacy": legacy, "gzip": gzipped(legacy), "zstd": registry.Zstd(t, legacy).Blob,
		"docker":    registry.Tar(t, registry.DockerArchive(t, tag, image)...),
		"platforms": registry.Tar(t, registry.DockerArchive(t, tag, foreign(t), image)...),
		"partial":   registry.Tar(t, registry.WithoutBlobs(t, registry.DockerArchive(t, tag, foreign(t), image), foreign(t))...),
		"oci":       registry.Tar(t, registry.OCIArchive(t, tag, image, foreign(t), image)...),
	} {
		m.addProject(project)
		row, err := m.importFile(project, data)
		if err != nil {
			t.Fatalf("%s: %v", project, err)
		}
		fingerprints[row.Fingerprint] = true
		files := m.mustUnpack(row)
		for name, content := range want {
			if files["rootfs/"+name] != content {
				t.Errorf("%s: %s has %q", project, name, files["rootfs/"+name])
			}
		}
		if row.Properties["type"] != "oci" || row.Properties["id"] != tag || !strings.Contains(files["config.json"], "serve") {
			t.Errorf("%s: %v, %s", project, row.Properties, files["config.json"])
		}
		config := map[string]string{"image.id": tag, "image.description": row.Properties["description"]}
		if source, ok := OriginOf(m.Local(), &state.Instance{Project: project, Config: config}); ok {
			t.Errorf("%s: an update would pull %+v", project, source)
		}
	}
	if left, _ := filepath.Glob(filepath.Join(m.cfg.Dir, incoming, "*")); len(fingerprints) != 1 || len(left) > 0 {
		t.Errorf("the fingerprints are %v, and %v are left", fingerprints, left)
	}
}

func TestBadArchivesAreRefusedAndLeaveNothing(t *testing.T) {
	m, _ := withRegistry(t)
	m.addProject("small", "limits.disk=100KiB")
	saved := func(images ...registry.Image) []registry.File { return registry.LegacyDockerArchive(t, "", images...) }
	good := saved(version(t, "one"))
	config, layer, manifest := good[0], good[1], good[2]
	large := strings.Repeat("x", 2<<20)
	for _, c := range []struct {
		files []registry.File
		want  string
	}{
		{saved(version(t, "one"), version(t, "two")), "several images"},
		{saved(foreign(t)), `its platforms are "linux/s390x"`},
		{saved(), "no container image"},
		{saved(version(t, large)), "disk quota"},
		{saved(registry.Image{Layers: []registry.Layer{registry.Files(t, registry.File{Name: "etc/passwd", Body: strings.Repeat(":\n", 200_000)})}}),
			"lines and commas"},
		{[]registry.File{config, layer, manifest, {Name: "padding", Body: large}}, "disk quota"},
		{[]registry.File{layer, manifest}, "lacks the file"},
		{[]registry.File{config, registry.Symlink(layer.Name, "../../../image"), manifest}, "lacks the layer"},
		{[]registry.File{config, registry.HardLink(layer.Name, layer.Name), manifest}, "lacks the layer"},
		{[]registry.File{config, {Name: layer.Name, Body: string(registry.Tar(t))}, manifest}, "its content has the digest"},
		{[]registry.File{{Name: config.Name, Body: config.Body + " "}, layer, manifest}, "has the digest"},
		{[]registry.File{{Name: "index.json", Body: `{"manifests":[{}]}`}, registry.Symlink("blobs", "index.json")}, "nested too deeply"},
		{[]registry.File{{Name: "manifest.json", Body: "[" + strings.Repeat("{},", 200_000) + "{}]"}}, "MiB of memory"},
		{[]registry.File{registry.Dir("bin")}, "missing metadata.yaml"},
	} {
		if _, err := m.importFile("small", gzipped(registry.Tar(t, c.files...))); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %s", err, c.want)
		}
		m.requireNoFiles()
	}
}

package images

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/config/application"
	"incusd/internal/state"
	"incusd/internal/testenv/registry"
	"incusd/internal/workload/images/oci"
)

// withRegistry returns a member and an empty registry.
func withRegistry(t *testing.T) (*member, *registry.Registry) {
	if os.Geteuid() != 0 {
		t.Skip("applying layers needs root")
	}
	return puller(newCluster(t)), registry.Start(t)
}

func puller(c *cluster) *member {
	m := c.member("id1")
	m.cfg.Architectures = api.RunnableArchitectures(runtime.GOARCH)
	return m
}

func inRegistry(r *registry.Registry, name string) api.InstanceSource {
	return api.InstanceSource{Type: "image", Protocol: "oci", Server: r.URL, Certificate: r.Certificate, Alias: name}
}

// version returns an image whose only file has a text.
func version(t *testing.T, text string) registry.Image {
	return registry.Image{Layers: []registry.Layer{registry.Files(t, registry.File{Name: "version", Body: text})}}
}

func (m *member) mustResolve(project string, source api.InstanceSource) *state.Image {
	m.t.Helper()
	row, err := m.resolve(project, source)
	if err != nil {
		m.t.Fatal(err)
	}
	return row
}

func (m *member) mustUnpack(row *state.Image) map[string]string {
	m.t.Helper()
	files, err := m.unpack(row.Fingerprint)
	if err != nil {
		m.t.Fatal(err)
	}
	return files
}

// addProject creates a project with its own images, and with keys of the form KEY=VALUE.
func (m *member) addProject(name string, keys ...string) {
	config := map[string]string{state.ProjectFeatureImages: "true", state.ProjectFeatureProfiles: "true"}
	for _, pair := range keys {
		key, value, _ := strings.Cut(pair, "=")
		config[key] = value
	}
	m.must(state.KindProjectCreate, state.ProjectCreate{Project: state.Project{Name: name, Config: config}})
}

func loginKeys(server, password, certificate string) []string {
	const prefix = "images.registry.a."
	return []string{
		prefix + "server=" + server, prefix + "username=" + registry.Username, prefix + "password=" + password, prefix + "certificate=" + certificate,
	}
}

func TestLayersAreAppliedInOrder(t *testing.T) {
	m, r := withRegistry(t)
	image, want := registry.LayerCases(t)
	const capability = "\x01\x00\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00" // to bind low ports
	image = image.With(registry.Uncompressed(registry.Tar(t))).With(registry.Files(t,
		registry.File{Name: "implied/server", Body: "x", Mode: 0o4750, UID: 7, GID: 8, Attributes: map[string]string{"security.capability": capability}},
		registry.File{Name: "disk", Type: tar.TypeBlock}, registry.File{Name: "./", Type: tar.TypeDir, Mode: 0o700},
		registry.Symlink("up", "../../.."), registry.File{Name: "up/inside", Body: "x"}))
	maps.Copy(want, map[string]string{"implied/server": "x", "up": "-> ../../..", "inside": "x"})
	r.Push(t, "app:1", image)
	row := m.mustResolve("default", inRegistry(r, "app:1"))
	got := map[string]string{}
	for name, content := range m.mustUnpack(row) {
		if name, ok := strings.CutPrefix(name, "rootfs/"); ok {
			got[name] = content
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	into := t.TempDir()
	if err := m.Unpack(t.Context(), row.Fingerprint, into, 0, func(string) {}); err != nil {
		t.Fatal(err)
	}
	var info unix.Stat_t
	value := make([]byte, 64)
	n, err := unix.Getxattr(into+"/rootfs/implied/server", "security.capability", value)
	if err = errors.Join(err, unix.Stat(into+"/rootfs/implied/server", &info)); err != nil || string(value[:n]) != capability ||
		info.Mode&0o7777 != 0o4750 || info.Uid != 7 || info.Gid != 8 || info.Mtim.Sec != registry.FileTime.Unix() {
		t.Errorf("the file has %+v: %v", info, err)
	}
	if err := unix.Stat(into+"/rootfs", &info); err != nil || info.Mode&0o7777 != 0o755 {
		t.Errorf("the root directory has the mode %o: %v", info.Mode, err)
	}
}

func TestMetadataOfAufsServesOnlyItsHardLinks(t *testing.T) {
	m, r := withRegistry(t)
	r.Push(t, "app:latest", version(t, "one").With(registry.Files(t,
		registry.File{Name: ".wh..wh.aufs"}, registry.Dir(".wh..wh.orph/"), registry.Dir("./.wh..wh.plnk/"),
		registry.File{Name: ".wh..wh.plnk/12.34", Body: "linked"}, registry.HardLink("program", ".wh..wh.plnk/12.34"))))
	files := m.mustUnpack(m.mustResolve("default", inRegistry(r, "app")))
	maps.DeleteFunc(files, func(name, _ string) bool { return !strings.HasPrefix(name, "rootfs/") })
	if diff := cmp.Diff(map[string]string{"rootfs/version": "one", "rootfs/program": "linked"}, files); diff != "" {
		t.Error(diff)
	}
}

func TestConfigurationBecomesConfigJSON(t *testing.T) {
	m, r := withRegistry(t)
	accounts := registry.Files(t, registry.Symlink("etc/passwd", "/usr/passwd"),
		registry.File{Name: "usr/passwd", Body: "app:x:1000:100::/home/app:/bin/sh\n"}, registry.File{Name: "etc/group", Body: "audio:x:29:app\n"})
	const path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
	for n, c := range []struct {
		image registry.Image
		want  application.Config
	}{
		{version(t, "scratch"), application.Config{Args: []string{"sh"}, Env: []string{path}, Home: "/", Cwd: "/"}},
		{registry.Image{Layers: []registry.Layer{accounts}, Config: registry.Config{
			Entrypoint: []string{"/entry"}, Cmd: []string{"a\nb"}, Env: []string{"PATH=/opt"}, User: "app", WorkingDir: "/srv", StopSignal: "SIGQUIT",
			Volumes: map[string]struct{}{"/logs/": {}, "/data": {}}, Healthcheck: &registry.Healthcheck{Test: []string{"CMD", "true"}, Retries: 2},
		}}, application.Config{
			Args: []string{"/entry", "a\nb"}, Env: []string{"PATH=/opt"}, Home: "/home/app", Cwd: "/srv", StopSignal: "SIGQUIT",
			User: application.User{UID: 1000, GID: 100, Groups: []uint32{29}}, Volumes: []string{"/data", "/logs"},
			Healthcheck: &application.Healthcheck{Test: []string{"CMD", "true"}, Retries: 2},
		}},
		{registry.Scratch(t, registry.Config{
			Entrypoint: []string{""}, Cmd: []string{"app"}, Shell: []string{"bash", "-c"},
			Healthcheck: &registry.Healthcheck{Test: []string{"CMD-SHELL", "true"}},
		}), application.Config{
			Args: []string{"app"}, Env: []string{path}, Home: "/", Cwd: "/",
			Healthcheck: &application.Healthcheck{Test: []string{"CMD", "bash", "-c", "true"}},
		}},
	} {
		name := fmt.Sprint("app:", n)
		digest := r.Push(t, name, c.image)
		row := m.mustResolve("default", inRegistry(r, name))
		got, err := application.Parse([]byte(m.mustUnpack(row)[application.File]))
		c.want.CommandIndex = new(len(c.want.Args) - 1) // each command is one word
		if diff := cmp.Diff(c.want, got); diff != "" || err != nil {
			t.Error(diff, err)
		}
		if p := row.Properties; p["type"] != "oci" || p["id"] != name || p["oci.digest"] != digest || p["description"] != r.Host+"/"+name+" (OCI)" {
			t.Errorf("the properties are %v", p)
		}
	}
}

func TestConfigJSONSurvivesExportImportAndPublish(t *testing.T) {
	m, r := withRegistry(t)
	r.Push(t, "app:1", version(t, "one"))
	row := m.mustResolve("default", inRegistry(r, "app:1"))
	want := m.mustUnpack(row)[application.File]
	address, transport := m.serving()
	other := newCluster(t).member("id1")
	u, err := other.copyFrom(t.Context(), transport, address, row.Fingerprint)
	if err == nil {
		err = other.Add(t.Context(), allowance.Unlimited, u, Wanted{Project: "default"}, nil)
	}
	volume := t.TempDir()
	if err = errors.Join(err, other.Unpack(t.Context(), row.Fingerprint, volume, 0, func(string) {})); err != nil {
		t.Fatal(err)
	}
	for _, split := range []bool{false, true} {
		metadata := api.ImageMetadata{Architecture: row.Architecture, CreationDate: 1}
		fingerprint, err := other.Publish(t.Context(), volume, metadata, Publication{Wanted: Wanted{Project: "default"}, Split: split}, nil, func(string) {})
		if err != nil {
			t.Fatal(err)
		}
		if got := other.mustUnpack(&state.Image{Fingerprint: fingerprint})[application.File]; got != want || got == "" {
			t.Errorf("config.json is %q, want %q", got, want)
		}
	}
}

func TestLostFilesAreConvertedAgainToTheSameFingerprint(t *testing.T) {
	m, r := withRegistry(t)
	image, _ := registry.LayerCases(t)
	r.Push(t, "app:1", image.With(registry.Files(t,
		registry.File{Name: "usr/implied/deep/file"}, registry.Dir("usr/lib"), registry.File{Name: "usr/.wh..wh..opq"})))
	row := m.mustResolve("default", inRegistry(r, "app:1"))
	r.Push(t, "app:1", version(t, "the tag has moved"))
	if err := m.remove(row.Fingerprint); err != nil {
		t.Fatal(err)
	}
	m.mustUnpack(row) // which verifies the fingerprint
	packed, err := os.Open(filepath.Join(m.imageDir(row.Fingerprint), rootfsName))
	if err != nil {
		t.Fatal(err)
	}
	defer packed.Close()
	b, watch := &budget{payer: allowance.Unlimited}, newMeter(1, "", func(string) {})
	err = eachEntry(t.Context(), packed, b, watch, func(name string, head *tar.Header, _ io.Reader) error {
		if head.ModTime.After(registry.FileTime) {
			t.Errorf("%s has the time of the conversion", name)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestLostFilesOfAnEarlierReleaseKeepTheirFingerprint(t *testing.T) {
	m, r := withRegistry(t)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	r.Push(t, "app:1", version(t, "1"))
	row := *m.mustResolve("default", inRegistry(r, "app:1"))
	from, client, err := m.sourceOf(m.cfg.Store.Local(), &row)
	check(err)
	offered, err := m.registered(t.Context(), client, from.registry)
	check(err)
	offered.manifest.legacy = true
	earlier, err := m.convert(t.Context(), allowance.Unlimited, offered.manifest, oci.MaxSize, func(string) {})
	check(err)
	defer earlier.Discard()
	if earlier.Fingerprint == row.Fingerprint {
		t.Fatal("both conversions give the same files")
	}
	row.Fingerprint = earlier.Fingerprint
	again, err := m.pullAgain(t.Context(), client, from.registry, &row, func(string) {})
	check(err)
	again.Discard()
}

func TestPlatformIsChosenFromAnIndex(t *testing.T) {
	m, r := withRegistry(t)
	foreign := version(t, "foreign")
	foreign.Architecture = "s390x"
	own := version(t, "own")
	foreignDigest := r.Push(t, "app:1", foreign, own)
	ownDigest := r.Push(t, "app:own", own)
	for _, name := range []string{"app:1", "app:ignored@" + ownDigest} {
		if row := m.mustResolve("default", inRegistry(r, name)); m.mustUnpack(row)["rootfs/version"] != "own" || row.Properties["oci.digest"] != ownDigest {
			t.Errorf("%s gives %+v", name, row)
		}
	}
	r.Push(t, "app:foreign", foreign, foreign)
	for _, name := range []string{"app:foreign", "app@" + foreignDigest} {
		if _, err := m.resolve("default", inRegistry(r, name)); !errors.Is(err, api.BadRequest) || !strings.Contains(err.Error(), "linux/s390x") {
			t.Errorf("%s: %v", name, err)
		}
	}
	m.cfg.Architectures = []string{"s390x"}
	if row := m.mustResolve("default", inRegistry(r, "app:1")); row.Architecture != "s390x" {
		t.Errorf("a member with another architecture gets %+v", row)
	}
}

func TestOnlyANewDigestIsDownloaded(t *testing.T) {
	m, r := withRegistry(t)
	foreign := registry.Image{Architecture: "s390x"}
	r.Push(t, "app:latest", version(t, "one"), foreign)
	var launches sync.WaitGroup
	var progress sync.Map
	for range 3 {
		launches.Go(func() {
			record := func(text string) { progress.Store(strings.Split(text, ":")[0], true) }
			if _, err := m.ResolveWith(t.Context(), m.Local(), "default", inRegistry(r, "app"), nil, record); err != nil {
				t.Error(err)
			}
		})
	}
	launches.Wait()
	if asked := r.Requests(); strings.Count(asked, "GET blobs") != 2 {
		t.Errorf("concurrent launches have asked for %s", asked)
	}
	for _, step := range []string{"Retrieving layer 1 of 1", "Unpacking layer 1 of 1", "Packing the image"} {
		if _, ok := progress.Load(step); !ok {
			t.Errorf("the progress lacks %q", step)
		}
	}
	first := m.mustResolve("default", inRegistry(r, "app:latest"))
	refresh := func(want bool, requests string) {
		t.Helper()
		got, err := m.Refresh(t.Context(), "default", m.Local().Images()[0].Fingerprint, nil, func(string) {})
		if asked := r.Requests(); got != want || err != nil || asked != requests {
			t.Errorf("refreshed: %t, %v, with %s", got, err, asked)
		}
	}
	refresh(false, "HEAD manifests, GET manifests") // an update chooses from the index for the image's own architecture
	refresh(false, "HEAD manifests")
	foreign.Config.User = "1"
	r.Push(t, "app:latest", version(t, "one"), foreign)
	refresh(false, "HEAD manifests, GET manifests")
	changed := version(t, "one")
	changed.Config.Cmd = []string{"only the configuration differs"}
	digest := r.Push(t, "app:latest", changed, foreign)
	refresh(true, "HEAD manifests, GET manifests, GET manifests, GET blobs, GET blobs")
	r.Stop()
	if row := m.mustResolve("default", inRegistry(r, "app")); row.Fingerprint == first.Fingerprint || row.Properties["oci.digest"] != digest {
		t.Errorf("after the update: %+v", row)
	}
}

func TestPrivateImageNeedsTheCredentialsOfEachProject(t *testing.T) {
	m, r := withRegistry(t)
	r.Push(t, "private/app:1", version(t, "one"))
	source := inRegistry(r, "private/app:1")
	m.addProject("owner", loginKeys(r.URL, registry.Password, r.Certificate)...)
	m.addProject("partner", append(loginKeys(r.URL, "wrong", r.Certificate), "images.registry.b.server="+r.URL+"/private",
		"images.registry.b.username="+registry.Username, "images.registry.b.password="+registry.Password,
		"images.registry.b.certificate="+r.Certificate)...)
	m.addProject("guesser", loginKeys(r.URL, "wrong", r.Certificate)...)
	m.addProject("elsewhere", loginKeys("https://"+r.StorageHost, registry.Password, r.Certificate)...)
	row := m.mustResolve("owner", source)
	if !row.AutoUpdate {
		t.Error("the image is not updated with the project's credentials")
	}
	for _, project := range []string{"default", "guesser", "elsewhere"} {
		if _, err := m.resolve(project, source); err == nil || !strings.HasPrefix(err.Error(), "The registry denies access") ||
			strings.Contains(err.Error(), "with the credentials") != (project == "guesser") {
			t.Errorf("%s: %v", project, err)
		}
	}
	r.Requests()
	if shared, asked := m.mustResolve("partner", source), r.Requests(); shared.Fingerprint != row.Fingerprint || asked != "HEAD manifests" {
		t.Errorf("with valid credentials: %+v, after %s", shared, asked)
	}
	r.Stop()
	if _, err := m.resolve("default", source); !errors.Is(err, api.Unavailable) {
		t.Errorf("without the registry: %v", err)
	}
}

func TestProjectsPasswordGoesOnlyToAServerThatTheProjectTrusts(t *testing.T) {
	m, r := withRegistry(t)
	r.Push(t, "app:1", version(t, "public"))
	r.Push(t, "private/app:1", version(t, "private"))
	other, err := os.ReadFile(registry.NewDebian(t, "unix", "unused", r.Host).CertificateFile)
	if err != nil {
		t.Fatal(err)
	}
	r.SetTamper(func(_ http.ResponseWriter, r *http.Request, _ []byte) bool {
		if _, _, ok := r.BasicAuth(); ok {
			t.Error("the password was sent to a server that only the request's certificate verifies")
		}
		return false
	})
	for project, certificate := range map[string]string{"system": "", "other": string(other)} {
		m.addProject(project, loginKeys(r.URL, registry.Password, certificate)...)
		row := m.mustResolve(project, inRegistry(r, "app:1"))
		if _, err := m.Refresh(t.Context(), project, row.Fingerprint, nil, func(string) {}); err != nil {
			t.Errorf("%s: %v", project, err)
		}
		if _, err := m.resolve(project, inRegistry(r, "private/app:1")); err == nil || !strings.Contains(err.Error(), "no credentials were sent") {
			t.Errorf("%s: %v", project, err)
		}
	}
	r.SetTamper(nil)
	m.addProject("pinned", loginKeys(r.URL, registry.Password, r.Certificate)...)
	source := inRegistry(r, "private/app:1")
	source.Certificate = ""
	if row := m.mustResolve("pinned", source); !row.AutoUpdate || row.Source.Certificate != "" {
		t.Errorf("with the project's certificate: %+v", row)
	}
}

func TestEditedDigestMisleadsNoOtherProject(t *testing.T) {
	m, r := withRegistry(t)
	m.addProject("tenant")
	r.Push(t, "app:1", version(t, "old"))
	old := m.mustResolve("tenant", inRegistry(r, "app:1"))
	digest := r.Push(t, "app:1", version(t, "new"))
	err := m.Update(t.Context(), "tenant", old.Fingerprint, func(i api.Image) (api.ImagePut, error) {
		i.Properties[oci.DigestProperty] = digest
		return i.ImagePut, nil
	}, nil)
	if got := m.mustUnpack(m.mustResolve("default", inRegistry(r, "app:1")))["rootfs/version"]; got != "new" || err != nil {
		t.Errorf("the image is %q: %v", got, err)
	}
}

func TestCredentialsInTheURLServeOnePull(t *testing.T) {
	m, r := withRegistry(t)
	r.Push(t, "private/app:1", version(t, "one"))
	source := inRegistry(r, "private/app:1")
	source.Server = registry.WithCredentials(r.URL, registry.Password)
	row := m.mustResolve("default", source)
	if stored, _ := json.Marshal(row); row.AutoUpdate || row.Source.Server != r.URL || bytes.Contains(stored, []byte("hunter2")) {
		t.Errorf("the row is %s", stored)
	}
	from := Source{ImageSource: state.ImageSource{Server: source.Server, Protocol: "oci", Certificate: r.Certificate, Alias: source.Alias}}
	_, err := m.Download(t.Context(), from, Wanted{Project: "default", AutoUpdate: true}, nil, func(string) {})
	if err == nil || !strings.HasPrefix(err.Error(), "The image cannot be updated automatically") {
		t.Errorf("with auto-update: %v", err)
	}
	wrong := source
	wrong.Server = registry.WithCredentials(r.URL, "hunter2-wrong")
	if _, err := m.resolve("default", wrong); err == nil || strings.Contains(fmt.Sprintf("%#v", err), "hunter2") {
		t.Errorf("with a wrong password: %#v", err)
	}
	r.Stop()
	if cached := m.mustResolve("default", source); cached.Fingerprint != row.Fingerprint {
		t.Errorf("without the registry: %+v", cached)
	}
}

// requireNoFiles also rejects directories and links, which a root file system consists of.
func (m *member) requireNoFiles() {
	m.t.Helper()
	m.requireEmpty()
	if left, _ := filepath.Glob(filepath.Join(m.cfg.Dir, "*", "*")); len(left) > 0 || len(m.Local().Images()) > 0 {
		m.t.Errorf("%v and %d images are left", left, len(m.Local().Images()))
	}
}

func TestBadImagesAreRefusedAndLeaveNothing(t *testing.T) {
	m, r := withRegistry(t)
	m.addProject("small", "limits.disk=100KiB")
	archive := registry.Tar(t, registry.File{Name: "first", Body: "x"}, registry.File{Name: "second", Body: strings.Repeat("data", 1000)})
	good := registry.Gzip(t, archive)
	with := func(blob []byte) registry.Layer {
		l := good
		l.Blob = blob
		return l
	}
	var huge bytes.Buffer
	if err := tar.NewWriter(&huge).WriteHeader(&tar.Header{Name: "huge", Size: oci.MaxSize}); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		layer         registry.Layer
		user, project string
		serve         func(blob []byte) []byte
		want          string
	}{
		"truncated gzip":     {layer: with(good.Blob[:len(good.Blob)-20]), want: "it is truncated"},
		"truncated file":     {layer: registry.Gzip(t, archive[:3000]), want: "it is truncated"},
		"missing entries":    {layer: with(archive[:1024]), want: "its content has the digest"},
		"no archive":         {layer: registry.Uncompressed(bytes.Repeat([]byte("junk"), 500)), want: "invalid tar header"},
		"short download":     {layer: good, serve: func(b []byte) []byte { return b[1:] }, want: "bytes, but the image server's index lists"},
		"wrong digest":       {layer: good, serve: func(b []byte) []byte { return bytes.Repeat([]byte("x"), len(b)) }, want: "Hash mismatch"},
		"escaping file":      {layer: registry.Files(t, registry.File{Name: "a/../../file"}), want: "outside its root"},
		"escaping hard link": {layer: registry.Files(t, registry.HardLink("link", "../layer")), want: "outside its root"},
		"escaping whiteout":  {layer: registry.Files(t, registry.File{Name: ".wh..."}), want: "outside its root"},
		"replaced root":      {layer: registry.Files(t, registry.Symlink(".", "..")), want: "type of root directory"},
		"link loop":          {layer: registry.Files(t, registry.Symlink("a", "a"), registry.File{Name: "a/b"}), want: "too many levels"},
		"huge file":          {layer: registry.Gzip(t, huge.Bytes()), want: "expand to more than 64 GiB"},
		"large file":         {layer: registry.Files(t, registry.File{Name: "a", Body: strings.Repeat("x", 2<<20)}), project: "small", want: "disk quota"},
		"long padding":       {layer: registry.Gzip(t, make([]byte, 4<<20)), project: "small", want: "disk quota"},
		"large download":     {layer: registry.Uncompressed(make([]byte, 200<<10)), project: "small", want: "remaining disk quota"},
		"unknown user":       {layer: good, user: "nobody", want: "unable to find user nobody"},
		"passwd is a FIFO":   {layer: registry.Files(t, registry.File{Name: "etc/passwd", Type: tar.TypeFifo}), want: "not a regular file"},
	} {
		image := version(t, "base").With(c.layer)
		image.Config.User = c.user
		r.Push(t, "app:1", image)
		r.SetTamper(func(w http.ResponseWriter, _ *http.Request, blob []byte) bool {
			if c.serve == nil || !bytes.Equal(blob, c.layer.Blob) {
				return false
			}
			_, _ = w.Write(c.serve(blob))
			return true
		})
		if c.project == "" {
			c.project = "default"
		}
		if _, err := m.resolve(c.project, inRegistry(r, "app:1")); err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), m.cfg.Dir) {
			t.Errorf("%s: %v", name, err)
		}
		m.requireNoFiles()
	}
}

func TestBadAnswersOfARegistryAreRefused(t *testing.T) {
	m, r := withRegistry(t)
	digest := r.Push(t, "app:1", version(t, "one"))
	plain := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request has used plain HTTP") }))
	defer plain.Close()
	redirect := func(to string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, to+r.URL.Path, http.StatusFound) }
	}
	send := func(body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) }
	}
	for _, c := range []struct {
		name, path string
		answer     http.HandlerFunc
		want       string
	}{
		{"app:2", "nothing", nil, "app:2 not found"},
		{"app@" + digest, "/manifests/", send("{}"), "instead of " + digest},
		{"app:1", "/blobs/", send("{}"), "the registry sent a document with the digest"},
		{"app:1", "/manifests/", send("{}"), "not a container image"},
		{"app:1", "/manifests/", send("<html>"), "cannot be read"},
		{"app:1", "/manifests/", send(strings.Repeat(" ", oci.MaxManifest+1)), "larger than 4 MiB"},
		{"app:1", "/manifests/", redirect(""), "too many redirects"},
		{"app:1", "/blobs/", redirect(plain.URL), "only HTTPS"},
		{"app:1", "/token", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "3600")
			w.WriteHeader(http.StatusTooManyRequests)
		}, "429 Too Many Requests"},
		{"app:1", "/manifests/", send(`{"manifests":[` + strings.Repeat("{},", 100_000) + `{}]}`), "MiB of memory"},
	} {
		r.SetTamper(func(w http.ResponseWriter, r *http.Request, _ []byte) bool {
			matches := strings.Contains(r.URL.Path, c.path)
			if matches {
				c.answer(w, r)
			}
			return matches
		})
		if _, err := m.resolve("default", inRegistry(r, c.name)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %s", err, c.want)
		}
	}
	r.SetTamper(nil)
	untrusted, unencrypted := inRegistry(r, "app:1"), inRegistry(r, "app:1")
	untrusted.Certificate = ""
	unencrypted.Server = "https://" + plain.Listener.Addr().String()
	for want, source := range map[string]api.InstanceSource{"unknown authority": untrusted, "HTTP": unencrypted} {
		if _, err := m.resolve("default", source); !errors.Is(err, api.Unavailable) || !strings.Contains(err.Error()+api.AsError(err).Hint, want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	m.requireNoFiles()
}

func TestInterruptedLayerIsResumed(t *testing.T) {
	t.Parallel() // it waits for the retry
	m, r := withRegistry(t)
	image := version(t, "one")
	r.Push(t, "app:1", image)
	var resumed atomic.Bool
	r.SetTamper(func(w http.ResponseWriter, r *http.Request, blob []byte) bool {
		resumed.Store(r.Header.Get("Range") == "bytes=10-")
		if resumed.Load() || !bytes.Equal(blob, image.Layers[0].Blob) {
			return false
		}
		w.Header().Set("Content-Length", fmt.Sprint(len(blob)))
		_, _ = w.Write(blob[:10])
		return true
	})
	if m.mustResolve("default", inRegistry(r, "app:1")); !resumed.Load() {
		t.Error("the download was not resumed")
	}
}

func TestCanceledOrCrashedPullLeavesNothing(t *testing.T) {
	m, r := withRegistry(t)
	r.Push(t, "app:1", version(t, "one").With(registry.Files(t, registry.File{Name: "more"})))
	for _, step := range []string{"Retrieving layer 2", "Unpacking layer 2", "Packing"} {
		ctx, cancel := context.WithCancel(t.Context())
		crashed := puller(m.cluster)
		_, err := m.ResolveWith(ctx, m.Local(), "default", inRegistry(r, "app:1"), nil, func(text string) {
			if strings.HasPrefix(text, step) && ctx.Err() == nil {
				if err := os.CopyFS(crashed.cfg.Dir, os.DirFS(m.cfg.Dir)); err != nil {
					t.Error(err)
				}
				cancel()
			}
		})
		cancel()
		if !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v", step, err)
		}
		m.requireNoFiles()
		crashed.sweepOnce()
		crashed.requireNoFiles()
	}
}

func TestPullLeavesTheReserveOfTheDisk(t *testing.T) {
	m, r := withRegistry(t)
	m.cfg.Dir = t.TempDir()
	if err := unix.Mount("tmpfs", m.cfg.Dir, "tmpfs", 0, "size=8m"); err != nil {
		t.Skipf("cannot mount a tmpfs: %v", err)
	}
	defer unix.Unmount(m.cfg.Dir, unix.MNT_DETACH)
	r.Push(t, "app:1", version(t, strings.Repeat("x", 7900<<10)))
	var mostUsed int64
	_, err := m.ResolveWith(t.Context(), m.Local(), "default", inRegistry(r, "app:1"), nil, func(string) {
		room, _, _ := free(m.cfg.Dir)
		mostUsed = max(mostUsed, 8<<20-room)
	})
	if !errors.Is(err, api.DiskFull) || mostUsed > 1<<20 {
		t.Errorf("%v, after %d bytes", err, mostUsed)
	}
	m.requireNoFiles()
}

func TestPullObeysTheRestrictionsOfTheProject(t *testing.T) {
	m, r := withRegistry(t)
	r.Push(t, "app:1", version(t, "one"))
	m.addProject("open")
	m.addProject("none", "restricted=true", allowedServers+"=images.example")
	m.addProject("half", "restricted=true", allowedServers+"="+r.Host)
	m.addProject("both", "restricted=true", allowedServers+"="+r.Host+","+r.StorageHost)
	by := m.limited("both")
	pull := func(project string) error {
		_, err := m.ResolveWith(t.Context(), m.Local(), project, inRegistry(r, "app:1"), by, func(string) {})
		return err
	}
	if err := pull("open"); fmt.Sprint(err) != "The image server cannot be reached" || r.Requests() != "" {
		t.Errorf("a private address: %v", err)
	}
	for project, host := range map[string]string{"none": r.Host, "half": r.StorageHost} {
		if err := pull(project); !errors.Is(err, api.ProjectRestricted) || !strings.Contains(err.Error(), host) {
			t.Errorf("%s: %v", project, err)
		}
	}
	if err := pull("both"); err != nil {
		t.Error(err)
	}
}

func TestPullUsesTheProxy(t *testing.T) {
	m, r := withRegistry(t)
	r.Push(t, "app:1", version(t, "one"))
	const name = "registry.example:443"
	var tunnels atomic.Int32
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		to, err := net.Dial("tcp", r.Host)
		if err != nil || request.Host != name {
			t.Errorf("%s %s: %v", request.Method, request.Host, err)
			return
		}
		defer to.Close()
		tunnels.Add(1)
		from, _, _ := http.NewResponseController(w).Hijack()
		defer from.Close()
		_, _ = io.WriteString(from, "HTTP/1.1 200 OK\r\n\r\n")
		go func() { _, _ = io.Copy(to, from) }()
		_, _ = io.Copy(from, to)
	}))
	defer proxy.Close()
	m.cfg.Dial = func(ctx context.Context, network, host string) (net.Conn, error) {
		if !slices.Contains([]string{proxy.Listener.Addr().String(), r.StorageHost}, host) {
			return nil, syscall.ENETUNREACH
		}
		return new(net.Dialer).DialContext(ctx, network, host)
	}
	t.Setenv("HTTPS_PROXY", proxy.URL)
	source := inRegistry(r, "app:1")
	source.Server = "https://" + name
	if m.mustResolve("default", source); tunnels.Load() == 0 {
		t.Error("the proxy was not used")
	}
}

// cacheEarlierConversion caches an image as release 0.4.0 did, and returns its row.
func (m *member) cacheEarlierConversion(r *registry.Registry, name string) *state.Image {
	m.t.Helper()
	check := func(err error) {
		m.t.Helper()
		if err != nil {
			m.t.Fatal(err)
		}
	}
	ctx, view := m.t.Context(), m.cfg.Store.Local()
	source := state.ImageSource{Protocol: protocolOCI, Server: r.URL, Certificate: r.Certificate, Alias: name}
	from, err := prepare(view, "default", Source{ImageSource: source}, m.cfg.Architectures)
	check(err)
	client, err := m.httpClient(view, "default", from)
	check(err)
	offered, err := m.registered(ctx, client, from.registry)
	check(err)
	offered.manifest.legacy = true
	u, err := m.convert(ctx, allowance.Unlimited, offered.manifest, oci.MaxSize, func(string) {})
	check(err)
	wanted := Wanted{Project: "default", Cached: true, AutoUpdate: true, source: &from.ImageSource}
	check(m.Add(ctx, allowance.Unlimited, u, wanted, nil))
	row, _ := m.cfg.Store.Local().Image("default", u.Fingerprint)
	return row
}

func TestImageOfAnEarlierReleaseIsNotReused(t *testing.T) {
	m, r := withRegistry(t)
	r.Push(t, "old:1", version(t, "old"))
	r.Push(t, "new:1", version(t, "new"))
	for want, row := range map[bool]*state.Image{
		false: m.cacheEarlierConversion(r, "old:1"), true: m.mustResolve("default", inRegistry(r, "new:1")),
	} {
		config, err := application.Parse([]byte(m.mustUnpack(row)[application.File]))
		if err != nil || (config.CommandIndex != nil) != want || (config.Environment()["TERM"] == "") != want {
			t.Errorf("%s has %+v: %v", row.Source.Alias, config, err)
		}
		offered := &manifest{digest: row.Properties[oci.DigestProperty]}
		u, err := m.reuse(t.Context(), allowance.Unlimited, row.Fingerprint, offered, func(string) {})
		if err == nil {
			u.Discard()
		}
		if (err == nil) != want {
			t.Errorf("reuse %s: %v", row.Source.Alias, err)
		}
	}
}

func TestCachedImageOfAnEarlierReleaseIsConvertedAgain(t *testing.T) {
	m, r := withRegistry(t)
	old := map[string]string{}
	for _, name := range []string{"launched:1", "refreshed:1", "broken:1"} {
		r.Push(t, name, version(t, name))
		old[name] = m.cacheEarlierConversion(r, name).Fingerprint
	}

	for range 2 {
		row := m.mustResolve("default", inRegistry(r, "launched:1"))
		config, err := application.Parse([]byte(m.mustUnpack(row)[application.File]))
		if err == nil {
			_, err = config.Override(map[string]string{api.ApplicationCommandKey: "serve"})
		}
		if err != nil {
			t.Error(err)
		}
	}
	if refreshed, err := m.Refresh(t.Context(), "default", old["refreshed:1"], nil, func(string) {}); !refreshed || err != nil {
		t.Errorf("refreshed: %t, %v", refreshed, err)
	}
	r.Push(t, "broken:1", registry.Scratch(t, registry.Config{User: "unknown"}))
	if row := m.mustResolve("default", inRegistry(r, "broken:1")); row.Fingerprint != old["broken:1"] {
		t.Error("a failed conversion does not fall back to the cached image")
	}
}

func TestStrayOwnersOutsideTheIDMapBecomeNobody(t *testing.T) {
	m, r := withRegistry(t)
	const stray, user, account = 1516583083, 1000660000, 1000670000
	const capability = "\x01\x00\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"
	r.Push(t, "app:1", registry.Image{Config: registry.Config{User: fmt.Sprint(user)}, Layers: []registry.Layer{registry.Files(t,
		registry.File{Name: "etc/passwd", Body: fmt.Sprintf("app:x:%d:0::/:/bin/sh\n", account)},
		registry.File{Name: "stray", Body: "x", UID: stray, GID: 7, Attributes: map[string]string{"security.capability": capability}},
		registry.File{Name: "user", UID: user, GID: stray}, registry.File{Name: "account", UID: account})}})
	into := t.TempDir()
	if err := m.Unpack(t.Context(), m.mustResolve("default", inRegistry(r, "app:1")).Fingerprint, into, 0, func(string) {}); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string][2]uint32{"stray": {65534, 7}, "user": {user, 65534}, "account": {account, 0}} {
		var info unix.Stat_t
		if err := unix.Stat(into+"/rootfs/"+name, &info); err != nil || [2]uint32{info.Uid, info.Gid} != want {
			t.Errorf("%s belongs to %d:%d, want %v: %v", name, info.Uid, info.Gid, want, err)
		}
	}
	if _, err := unix.Getxattr(into+"/rootfs/stray", "security.capability", nil); err != nil {
		t.Errorf("the capability is lost: %v", err)
	}
}

func TestPullFromDebiansRegistry(t *testing.T) {
	m, _ := withRegistry(t)
	dir, err := os.MkdirTemp("", "registry") // short, for the path of the socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	debian := registry.NewDebian(t, "unix", dir+"/socket", "127.0.0.1:5000")
	server := exec.CommandContext(t.Context(), debian.Command[0], debian.Command[1:]...)
	server.Stderr = t.Output()
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Wait() }) // killed with the test's context
	m.cfg.Dial = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", dir+"/socket")
	}
	pusher := debian.Pusher(t, m.cfg.Dial)
	image, want := registry.LayerCases(t)
	digest := pusher.Push(t, "team/app:1", image, registry.Image{Architecture: "s390x"})
	certificate, err := os.ReadFile(debian.CertificateFile)
	if err != nil {
		t.Fatal(err)
	}
	source := api.InstanceSource{Protocol: "oci", Server: pusher.URL + "/team", Certificate: string(certificate), Alias: "app:1"}
	if _, err := m.resolve("default", source); err == nil || !strings.HasPrefix(err.Error(), "The registry denies access") {
		t.Errorf("without credentials: %v", err)
	}
	m.addProject("web", loginKeys(pusher.URL, registry.Password, string(certificate))...)
	row := m.mustResolve("web", source)
	if got := m.mustUnpack(row)["rootfs/replaced.other"]; got != want["replaced.other"] || row.Properties["oci.digest"] != digest {
		t.Errorf("the file has %q in %+v", got, row)
	}
	if refreshed, err := m.Refresh(t.Context(), "web", row.Fingerprint, nil, func(string) {}); refreshed || err != nil {
		t.Errorf("refreshed: %t, %v", refreshed, err)
	}
}

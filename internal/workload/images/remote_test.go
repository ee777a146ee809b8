package images

import (
	"encoding/pem"
	"errors"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

func TestImageOfAnImageServerIsDownloadedOnce(t *testing.T) {
	s, m := serveImages(t), newCluster(t).member("id1")
	m.cfg.Architectures = []string{"x86_64"}
	first := s.publish(t, "20260101", "one")
	var said []string
	row, err := m.ResolveWith(t.Context(), m.Local(), "default", s.source("tiny"), nil, func(text string) { said = append(said, text) })
	if err != nil {
		t.Fatal(err)
	}
	if row.Fingerprint != first || !row.Cached || row.Source.Alias != "tiny" || row.Properties["serial"] != "20260101" || row.Filename != "incus.tar.xz" {
		t.Errorf("it is %+v", row)
	}
	if len(said) < 2 || !strings.HasPrefix(said[0], "metadata: ") || !strings.HasPrefix(said[len(said)-1], "rootfs: 100% (") {
		t.Errorf("it says %q", said)
	}
	if found, err := m.unpack(first); err != nil || found["rootfs/motd"] != "one" {
		t.Errorf("it has %q, %v", found, err)
	}
	n := len(s.asked)
	if again, err := m.resolve("default", s.source("tiny/1")); err != nil || again.Fingerprint != first || len(s.asked) != n {
		t.Errorf("once more: %v, %v, and the server was asked for %q", again, err, s.asked[n:])
	}
	// Who copies the image by name gets the alias, and the image is kept from then on.
	from := Source{ImageSource: state.ImageSource{Server: s.URL, Protocol: "simplestreams", Certificate: s.source("").Certificate, Alias: "tiny"}}
	for range 2 {
		if _, err := m.Download(t.Context(), from, Wanted{Project: "default", Aliases: []string{"mine"}, Public: true}, nil, func(string) {}); err != nil {
			t.Fatal(err)
		}
	}
	if i, err := Find(m.Local(), "default", first); err != nil || i.Cached || !i.Public || len(m.Local().AliasesOf(i)) != 1 {
		t.Errorf("after a copy it is %+v, %v", i, err)
	}
	// Another project gets the image without a download.
	m.must(state.KindProjectCreate, state.ProjectCreate{Project: state.Project{Name: "web", Config: map[string]string{state.ProjectFeatureImages: "true"}}})
	if row, err := m.resolve("web", s.source(first[:12])); err != nil || row.Project != "web" || row.Source != nil || len(s.asked) != n {
		t.Errorf("for another project: %+v, %v, and the server was asked for %q", row, err, s.asked[n:])
	}

	// The list says what the server has deleted meanwhile. It is read again within the same request.
	if err := m.Delete(t.Context(), "default", first, nil); err != nil {
		t.Fatal(err)
	}
	if err := m.Delete(t.Context(), "web", first, nil); err != nil {
		t.Fatal(err)
	}
	second := s.publish(t, "20260102", "two")
	if row, err := m.resolve("default", s.source("tiny")); err != nil || row.Fingerprint != second {
		t.Errorf("after a new build: %+v, %v", row, err)
	}
	// While the server is away, what came from it is used.
	s.Close()
	m.cfg.Now = func() time.Time { return time.Now().Add(2 * indexTTL) }
	m.lists.of = nil
	if row, err := m.resolve("default", s.source("tiny")); err != nil || row.Fingerprint != second {
		t.Errorf("without the server: %+v, %v", row, err)
	}
	if _, err := m.resolve("default", s.source("tiny/1")); !errors.Is(err, api.Unavailable) {
		t.Errorf("without the server and such an image: %v", err)
	}
}

func TestWrongFilesOfAnImageServerAreNotKept(t *testing.T) {
	s, m := serveImages(t), newCluster(t).member("id1")
	s.publish(t, "20260101", "one")
	for path, data := range s.files {
		if strings.HasSuffix(path, "rootfs.tar.xz") {
			s.files[path] = append(data[:len(data)-1:len(data)-1], 1)
		}
	}
	if _, err := m.resolve("default", s.source("tiny")); err == nil || !strings.Contains(err.Error(), "Hash mismatch") {
		t.Errorf("another file: %v", err)
	}
	other := s.source("tiny")
	other.Certificate = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("x")}))
	if _, err := m.resolve("default", other); !errors.Is(err, api.CertInvalid) {
		t.Errorf("a certificate that cannot be read: %v", err)
	}
	other.Certificate = ""
	if _, err := m.resolve("default", other); !errors.Is(err, api.Unavailable) || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("a certificate that nobody has signed: %v", err)
	}
	if _, err := m.resolve("default", s.source("no")); !errors.Is(err, api.NotFound) {
		t.Errorf("an image that is not there: %v", err)
	}
	m.requireEmpty()
}

func TestOnlyAllowedImageServersAreAsked(t *testing.T) {
	s, m := serveImages(t), newCluster(t).member("id1")
	s.publish(t, "20260101", "one")
	config := map[string]string{state.ProjectFeatureImages: "true", "features.profiles": "true", "restricted": "true", "restricted.images.servers": "images.example"}
	m.must(state.KindProjectCreate, state.ProjectCreate{Project: state.Project{Name: "web", Config: config}})
	if _, err := m.resolve("web", s.source("tiny")); !errors.Is(err, api.ProjectRestricted) {
		t.Errorf("a server that is not allowed: %v", err)
	}
	for _, change := range []func(*api.InstanceSource){
		func(source *api.InstanceSource) { source.Server = strings.Replace(s.URL, "https", "http", 1) },
		func(source *api.InstanceSource) { source.Server = "file:///etc" },
		func(source *api.InstanceSource) { source.Protocol = "ftp" },
	} {
		source := s.source("tiny")
		change(&source)
		if _, err := m.resolve("default", source); err == nil || api.AsError(err).Status() == 503 {
			t.Errorf("%s %s: %v", source.Protocol, source.Server, err)
		}
	}
	if len(s.asked) != 0 {
		t.Errorf("the server was asked for %q", s.asked)
	}
}

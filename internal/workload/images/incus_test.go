package images

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/state"
)

// incusServer answers as another server of Incus that has the images of m.
func incusServer(t *testing.T, m *member) *imageServer {
	s := serveImages(t)
	s.act(func(w http.ResponseWriter, r *http.Request, _ []byte) bool {
		project := r.URL.Query().Get("project")
		if project == "" {
			project = api.DefaultProject
		}
		name, isAlias := strings.CutPrefix(r.URL.EscapedPath(), "/1.0/images/aliases/")
		name, _ = url.PathUnescape(strings.TrimPrefix(name, "/1.0/images/"))
		if isAlias {
			if name != "lab/tiny" {
				http.Error(w, `{"type":"error","error":"Image alias not found"}`, http.StatusNotFound)
				return true
			}
			fmt.Fprintf(w, `{"metadata":{"name":"lab/tiny","target":%q}}`, m.Local().Images()[0].Fingerprint)
			return true
		}
		fingerprint, isExport := strings.CutSuffix(name, "/export")
		row, err := Find(m.Local(), project, fingerprint)
		if err != nil || !row.Public && !m.Opens(m.Local(), r.URL.Query().Get("secret"), row.Project, row.Fingerprint) {
			http.Error(w, `{"type":"error","error":"not found"}`, http.StatusNotFound)
			return true
		}
		if !isExport {
			fmt.Fprintf(w, `{"metadata":{"fingerprint":%q,"size":%d,"type":"container","filename":"f","properties":{"note":"n"}}}`, row.Fingerprint, row.Size)
			return true
		}
		e, err := m.Open(row.Fingerprint)
		if err != nil {
			t.Error(err)
			return true
		}
		defer e.Close()
		_ = e.Send(w, r) // the other side notices
		return true
	})
	return s
}

func TestImageOfAnotherServerOfIncus(t *testing.T) {
	one, two := newCluster(t).member("id1"), newCluster(t).member("id1")
	kind, body := form(t, tarOf(t, entry{name: "metadata.yaml", body: goodMetadata}), tarOf(t, entry{name: "motd", body: "split"}))
	for name, image := range map[string]string{"one file": one.mustAdd("", tarOf(t, tiny()...)), "two files": one.mustAdd(kind, body)} {
		s := incusServer(t, one)
		source := func(secret string) Source {
			return Source{ImageSource: state.ImageSource{Server: s.URL, Protocol: protocolIncus, Certificate: s.source("").Certificate, Alias: image}, Secret: secret}
		}
		get := func(secret string) (*state.Image, error) {
			return two.Download(t.Context(), source(secret), Wanted{Project: "default"}, nil, func(string) {})
		}
		if _, err := get(""); !errors.Is(err, api.NotFound) {
			t.Errorf("%s, without a secret: %v", name, err)
		}
		if _, err := get(one.Secret(one.Local(), "web", image)); !errors.Is(err, api.NotFound) {
			t.Errorf("%s, with the secret of another project: %v", name, err)
		}
		row, err := get(one.Secret(one.Local(), "default", image))
		if err != nil || row.Fingerprint != image || row.Source != nil || row.Properties["note"] != "n" {
			t.Errorf("%s: %+v, %v", name, row, err)
			continue
		}
		if _, err := two.unpack(image); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestPublicImageOfAnotherServerHasNewerBuilds(t *testing.T) {
	one, two := newCluster(t).member("id1"), newCluster(t).member("id1")
	s := incusServer(t, one)
	put := func(more entry) string {
		u, err := one.Receive(t.Context(), "", strings.NewReader(string(tarOf(t, tiny(more)...))), 1<<30)
		if err != nil {
			t.Fatal(err)
		}
		if err := one.Add(t.Context(), allowance.Unlimited, u, Wanted{Project: "default", Public: true}, nil); err != nil {
			t.Fatal(err)
		}
		return u.Fingerprint
	}
	first := put(entry{name: "rootfs/a"})
	source := api.InstanceSource{Server: s.URL, Certificate: s.source("").Certificate, Alias: "lab/tiny"}
	if row, err := two.resolve("default", source); err != nil || row.Fingerprint != first || row.Source == nil || !row.AutoUpdate {
		t.Fatalf("it is %+v, %v", row, err)
	}
	if err := one.Delete(t.Context(), "default", first, nil); err != nil {
		t.Fatal(err)
	}
	second := put(entry{name: "rootfs/b"})
	if refreshed, err := two.Refresh(t.Context(), "default", first, nil, func(string) {}); err != nil || !refreshed || two.only(t).Fingerprint != second {
		t.Errorf("refreshed: %v, %v", refreshed, err)
	}
}

func TestSecretOpensOneImageForAWhile(t *testing.T) {
	m := newCluster(t).member("id1")
	a, b := strings.Repeat("a", 64), strings.Repeat("b", 64)
	now := time.Now()
	m.cfg.Now = func() time.Time { return now }
	secret := m.Secret(m.Local(), "default", a)
	opens := func(secret, project, image string) bool { return m.Opens(m.Local(), secret, project, image) }
	if len(secret) != 64 || !opens(secret, "default", a) {
		t.Errorf("%q does not open its image", secret)
	}
	if opens(secret, "default", b) || opens(secret, "web", a) || opens("", "default", a) || opens(a, "default", a) || opens("ff"+secret[2:], "default", a) {
		t.Error("a wrong secret opens an image")
	}
	if now = now.Add(secretTTL); opens(secret, "default", a) {
		t.Error("the secret has no end")
	}
	now = now.Add(-secretTTL)
	m.must(state.KindClusterEnable, state.ClusterEnable{MemberID: "id1", Name: "node1", Address: "node1:1", Certificate: "cert", Key: "key"})
	if secret = m.Secret(m.Local(), "default", a); !m.member("id2").Opens(m.Local(), secret, "default", a) {
		t.Error("another member does not know the secret")
	}
}

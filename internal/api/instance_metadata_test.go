package api

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"incusd/api"
)

// withMetadata returns a server whose instance c1 has been made from an image.
func withMetadata(t *testing.T) *fixture {
	t.Helper()
	b := withRunning(t)
	b.machine.Dir = t.TempDir()
	folder := filepath.Join(b.machine.Dir, "id-c1")
	const text = "architecture: x86_64\ncreation_date: 1797534227\nproperties: {description: busybox, os: busybox, release: 1.35}\n"
	if err := os.Mkdir(folder, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(folder, "metadata.yaml"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return b
}

func TestMetadataOfAnInstanceAreShownAndChanged(t *testing.T) {
	b := withMetadata(t)
	const at = "/1.0/instances/c1/metadata"
	w := b.do(request{method: "GET", path: at})
	const recorded = `{"type":"sync","status":"Success","status_code":200,"operation":"","error_code":0,"error":"","metadata":{"architecture":"x86_64","creation_date":1797534227,"expiry_date":0,"properties":{"description":"busybox","os":"busybox","release":"1.35"},"templates":null}}` + "\n"
	if tag := w.Header().Get("ETag"); w.Body.String() != recorded || tag != `"85b79e8876e10f741b75a1c74c47f1b3b08abe14515fce071624c3928bc995ca"` {
		t.Errorf("got %s %s", tag, w.Body)
	}
	b.send("PATCH", at, `{"properties":{"os":"other"},"templates":{"/etc/motd":{"when":["start"],"template":"motd.tpl"}}}`, http.StatusOK)
	m := get[api.ImageMetadata](b, at)
	if m.Properties["os"] != "other" || m.Properties["release"] != "1.35" || m.Templates["/etc/motd"].Template != "motd.tpl" || m.CreationDate != 1797534227 {
		t.Errorf("got %+v", m)
	}
	b.send("PUT", at, `{"architecture":"aarch64"}`, http.StatusOK)
	if m := get[api.ImageMetadata](b, at); m.Architecture != "aarch64" || m.CreationDate != 0 || len(m.Templates) > 0 {
		t.Errorf("got %+v", m)
	}
	b.send("PUT", at, `{"templates":{"/etc/motd":{"template":"../secret"}}}`, http.StatusBadRequest)
	b.send("PUT", at, `{"templates":{"/etc/motd":null}}`, http.StatusBadRequest)
	b.instance("c2", false)
	if m := get[api.ImageMetadata](b, "/1.0/instances/c2/metadata"); m.Architecture != "" {
		t.Errorf("one without an image has %+v", m)
	}
	b.send("PATCH", "/1.0/instances/c2/metadata", `{"properties":{"os":"own"}}`, http.StatusOK)
}

func TestTemplatesOfAnInstanceAreWrittenReadAndDeleted(t *testing.T) {
	b := withMetadata(t)
	const at = "/1.0/instances/c1/metadata/templates"
	if got := get[[]string](b, at); got == nil || len(got) > 0 {
		t.Errorf("got %#v", got)
	}
	const text = "x={{ instance.name }}"
	b.send("POST", at+"?path=t.tpl", text, http.StatusOK)
	if got := get[[]string](b, at); !slices.Equal(got, []string{"t.tpl"}) {
		t.Errorf("got %q", got)
	}
	if w := b.do(request{method: "GET", path: at + "?path=t.tpl"}); w.Body.String() != text || w.Header().Get("Content-Type") != "application/octet-stream" {
		t.Errorf("got %q %v", w.Body, w.Header())
	}
	b.send("DELETE", at+"?path=t.tpl", "", http.StatusOK)
	wantRefusal(t, b.do(request{method: "GET", path: at + "?path=t.tpl"}), http.StatusNotFound, api.NotFound, `Template "t.tpl" not found`)
	wantRefusal(t, b.do(request{method: "DELETE", path: at + "?path=t.tpl"}), http.StatusNotFound, api.NotFound, `Template "t.tpl" not found`)
	for _, method := range []string{"GET", "POST", "DELETE"} {
		wantRefusal(t, b.do(request{method: method, path: at + "?path=a/t.tpl"}), http.StatusBadRequest, api.BadRequest, "Invalid template filename")
	}
	wantRefusal(t, b.do(request{method: "POST", path: at}), http.StatusBadRequest, api.BadRequest, "Missing path argument")
}

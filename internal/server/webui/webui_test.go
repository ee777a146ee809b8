package webui

import (
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

func get(folder, path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	Handler(folder).ServeHTTP(w, httptest.NewRequest("GET", path, nil))
	return w
}

func TestFolderIsServedAndNothingBesideIt(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, fstest.MapFS{
		"ui/index.html": {Data: []byte("first")}, "ui/assets/a.js": {Data: []byte("script")},
		"ui/.git/config": {Data: []byte("secret")}, "beside": {Data: []byte("secret")},
	}); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"/ui/": "first", "/ui/assets/a.js": "script", "/ui/project/default/instances": "first", "/ui/assets/": "first",
		"/ui/.git/config": "first", "/ui/%2e%2e/beside": "invalid URL path\n",
	} {
		if got := get(filepath.Join(dir, "ui"), path).Body.String(); got != want {
			t.Errorf("%s: %q", path, got)
		}
	}
}

func TestOwnPageIsServedWithoutAnInterface(t *testing.T) {
	for _, folder := range []string{"", t.TempDir()} {
		if w := get(folder, Path); !strings.Contains(w.Body.String(), "/ui/main.js") || w.Header().Get("Content-Security-Policy") != ownPolicy {
			t.Errorf("%q: %d %v", folder, w.Code, w.Header())
		}
	}
}

package api

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestFilesAreReadWrittenAndDeleted(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("new files belong to root")
	}
	b := newFixture(t)
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, 201)
	b.instance("c1", false)
	dir := t.TempDir()
	for _, step := range []struct {
		method, path, header, body string
		status                     int
		answer                     string            // a part of the body
		want                       map[string]string // headers
	}{
		{"POST", "/new", "X-Incus-uid: 5, X-Incus-gid: 6, X-Incus-mode: 0640, Content-Type: application/x-www-form-urlencoded", "abc", 200, `"metadata":{}`, nil},
		{"POST", "/new", "X-Incus-uid: 7, X-Incus-mode: 0600, X-Incus-write: append", "def", 200, "", nil},
		{"GET", "/new", "", "", 200, "abcdef", map[string]string{
			"X-Incus-Uid": "5", "X-Incus-Gid": "6", "X-Incus-Mode": "0640", "X-Incus-Type": "file", "Content-Length": "6", "Content-Disposition": "inline; filename=new",
		}},
		{"GET", "/new", "Range: bytes=1-2", "", 206, "bc", nil},
		{"POST", "/new", "", "short", 200, "", nil},
		{"GET", "/new", "", "", 200, "short", map[string]string{"X-Incus-Mode": "0640"}},
		{"POST", "/d", "X-Incus-type: directory", "", 200, "", nil},
		{"POST", "/d", "X-Incus-type: directory", "", 200, "", nil},
		{"POST", "/d/link", "X-Incus-type: symlink", "../new", 200, "", nil},
		{"POST", "/d/link", "X-Incus-type: symlink", "../new", 200, "", nil},
		{"GET", "/d/link", "", "", 200, dir + "/new", map[string]string{"X-Incus-Type": "symlink"}},
		{"GET", "/d", "", "", 200, `"metadata":["link"]`, map[string]string{"X-Incus-Type": "directory", "X-Incus-Mode": "0755", "X-Incus-Uid": "0"}},
		{"HEAD", "/new", "", "", 200, "", map[string]string{"X-Incus-Type": "file", "Content-Length": "5"}},
		{"POST", "/no/such/new", "", "abc", 404, "Not Found", nil},
		{"POST", "/none", "X-Incus-write: append", "abc", 404, "Not Found", nil},
		{"POST", "/new", "X-Incus-type: foo", "", 400, "Bad file type: foo", nil},
		{"POST", "/new", "X-Incus-write: foo", "", 400, "Bad file write mode: foo", nil},
		{"POST", "/d", "", "text", 400, "is not a file", nil},
		{"GET", "/none", "", "", 404, "Not Found", nil},
		{"DELETE", "/d", "", "", 500, "directory not empty", nil},
		{"DELETE", "/d", "X-Incus-force: true", "", 200, "", nil},
		{"DELETE", "/d", "", "", 404, "", nil},
	} {
		header := map[string]string{}
		for line := range strings.SplitSeq(step.header, ", ") {
			if key, value, ok := strings.Cut(line, ": "); ok {
				header[http.CanonicalHeaderKey(key)] = value
			}
		}
		w := b.do(request{method: step.method, path: "/1.0/instances/c1/files?path=" + dir + step.path, header: header, body: step.body})
		if w.Code != step.status || !strings.Contains(w.Body.String(), step.answer) {
			t.Errorf("%s %s %s: %d %s", step.method, step.path, step.header, w.Code, w.Body)
		}
		for key, value := range step.want {
			if got := w.Header().Get(key); got != value {
				t.Errorf("%s %s: %s is %q, expected %q", step.method, step.path, key, got, value)
			}
		}
	}
	if text, err := os.ReadFile(filepath.Join(dir, "new")); string(text) != "short" || err != nil {
		t.Errorf("the link was followed: %q, %v", text, err)
	}
	if w := b.do(request{method: "GET", path: "/1.0/instances/c1/files"}); w.Code != 400 || !strings.Contains(w.Body.String(), "Missing path argument") {
		t.Errorf("without a path: %d %s", w.Code, w.Body)
	}
}

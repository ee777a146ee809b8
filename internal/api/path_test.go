package api

import (
	"net/http"
	"testing"
)

func TestUncleanPathLeadsToTheCleanOne(t *testing.T) {
	b := newCluster(t, "node1")
	for path, want := range map[string]string{
		"//1.0/cluster":                          "/1.0/cluster",
		"/1.0//cluster?recursion=1&target=node":  "/1.0/cluster?recursion=1&target=node",
		"/1.0/./cluster/":                        "/1.0/cluster/",
		"/1.0/images/aliases/../../certificates": "/1.0/certificates",
		"/../..":                                 "/",
		"//other.example/1.0":                    "/other.example/1.0", // never to another server
		"/1.0/profiles/a%2Fb/../c%20%2F":         "/1.0/profiles/c%20%2F",
	} {
		for _, method := range []string{"GET", "POST"} {
			w := b.do(request{method: method, path: path, body: "{}", untrusted: true})
			if got := w.Header().Get("Location"); w.Code != http.StatusTemporaryRedirect || got != want {
				t.Errorf("%s %s: got %d to %q, want %q", method, path, w.Code, got, want)
			}
		}
	}
}

func TestNamesWithEscapedDotsAndSlashesAreNoPaths(t *testing.T) {
	b := newCluster(t, "node1")
	for _, path := range []string{"/1.0/profiles/%2E%2E", "/1.0/profiles/a%2F%2Fb", "/1.0/cluster/members/..%2F..%2Fcertificates"} {
		if w := b.do(request{method: "GET", path: path}); w.Code != http.StatusNotFound {
			t.Errorf("%s: got %d %s", path, w.Code, w.Body)
		}
	}
}

package api

import (
	"strings"
	"testing"
)

func TestBrowsersAreLedToThePageAndRunNoAnswerOfTheAPI(t *testing.T) {
	b := newCluster(t, "node1")
	browser := map[string]string{"User-Agent": "Mozilla/5.0 Gecko/20100101", "Accept": "text/html,*/*", "Sec-Fetch-Site": "cross-site"}
	for path, want := range map[string]int{"/": 302, "/ui": 302, "/ui/": 200, "/ui/main.js": 200, "/1.0": 403} {
		w := b.do(request{method: "GET", path: path, untrusted: true, header: browser})
		if defused := strings.Contains(w.Header().Get("Content-Security-Policy"), "sandbox"); w.Code != want || defused != (path == "/1.0") {
			t.Errorf("%s: %d %v", path, w.Code, w.Header())
		}
	}
}

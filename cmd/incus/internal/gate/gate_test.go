package gate

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

func ask(g *Gate, path string, header http.Header) *http.Response {
	r, w := httptest.NewRequest("GET", "http://127.0.0.1:81"+path, nil), httptest.NewRecorder()
	r.Header = header
	g.ServeHTTP(w, r)
	return w.Result()
}

func TestLinkAdmitsOneBrowser(t *testing.T) {
	g := New(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if len(r.Header) > 0 {
			t.Errorf("the server gets %v", r.Header)
		}
	}), "/ui/")
	if code := ask(g, g.Link()+"x", nil).StatusCode; code != 401 {
		t.Errorf("a wrong link: %d", code)
	}
	given := ask(g, g.Link(), nil).Cookies()[0]
	cookie := []string{given.Name + "=" + given.Value}
	for name, tt := range map[string]struct {
		path   string
		header http.Header
		want   int
	}{
		"the page":                    {"/1.0", http.Header{"Cookie": cookie, "Origin": {"http://127.0.0.1:81"}}, 200},
		"the link again":              {g.Link(), http.Header{"Cookie": cookie}, 302},
		"the link in another browser": {g.Link(), nil, 401},
		"no cookie":                   {"/1.0", nil, 401},
		"the token as a cookie":       {"/1.0", http.Header{"Cookie": {given.Name + "=" + g.token}}, 401},
		"a page of another port":      {"/1.0", http.Header{"Cookie": cookie, "Origin": {"http://127.0.0.1:82"}}, 403},
		"a link on another site":      {"/1.0", http.Header{"Cookie": cookie, "Sec-Fetch-Site": {"cross-site"}}, 403},
	} {
		if code := ask(g, tt.path, tt.header).StatusCode; code != tt.want {
			t.Errorf("%s: %d", name, code)
		}
	}
}

func TestLinkExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(nil, "/ui/")
		time.Sleep(LinkLifetime)
		if code := ask(g, g.Link(), nil).StatusCode; code != 401 {
			t.Errorf("got %d", code)
		}
	})
}

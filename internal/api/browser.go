package api

import (
	"net/http"
	"strings"

	"github.com/gorilla/mux"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/server/webui"
)

// routeUI adds the web interface to a router, and leads browsers there. Its files are no calls of the API: they are
// the same for everybody, and a link on another site may lead to them.
func (s *Server) routeUI(router *mux.Router) {
	files, there := webui.Handler(s.cfg.UI), http.RedirectHandler(webui.Path, http.StatusFound)
	router.PathPrefix(webui.Path).Handler(s.counted(webui.Path, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		files.ServeHTTP(s.withWriteDeadlines(w), r)
	})))
	router.Path(strings.TrimSuffix(webui.Path, "/")).Handler(there)
	router.Path("/").MatcherFunc(func(r *http.Request, _ *mux.RouteMatch) bool { return wantsPage(r) }).Handler(there)
}

// wantsPage reports whether a browser is about to show the answer as a page.
func wantsPage(r *http.Request) bool {
	return strings.Contains(r.UserAgent(), "Gecko") && strings.Contains(r.Header.Get("Accept"), "text/html")
}

// forbidActiveContent keeps a browser from running an answer of the API. The answer may be a file that a tenant has written, and the
// browser may have the permissions of an administrator.
func forbidActiveContent(w http.ResponseWriter, r *http.Request) {
	if strings.Contains(r.Header.Get("Accept"), "text/html") {
		w.Header().Set("Content-Security-Policy", "default-src 'none'; sandbox allow-downloads")
	}
}

// sameSite refuses requests that a browser sends for a page of another site.
func sameSite(r *http.Request) error {
	switch r.Header.Get("Sec-Fetch-Site") {
	case "cross-site", "same-site":
		return api.Errorf(api.NotAuthorized, "Forbidden Sec-Fetch-Site header value")
	}
	return nil
}

// allowOrigin sets the headers that the configuration has for pages of other origins.
func (s *Server) allowOrigin(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Origin") == "" || strings.HasPrefix(r.URL.Path, "/internal") {
		return
	}
	view := s.cfg.Store.Local()
	if !view.Loaded() {
		return
	}
	settings := s.cfg.Settings.Effective(view)
	for key, header := range map[string]string{
		"core.https_allowed_origin":  "Access-Control-Allow-Origin",
		"core.https_allowed_methods": "Access-Control-Allow-Methods",
		"core.https_allowed_headers": "Access-Control-Allow-Headers",
	} {
		if value := config.Get(settings, key); value != "" {
			w.Header().Set(header, value)
		}
	}
	if config.GetBool(settings, "core.https_allowed_credentials") {
		w.Header().Set("Access-Control-Allow-Credentials", "true")
	}
}

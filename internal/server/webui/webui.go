// Package webui serves the files of a web interface: those of a folder, or the daemon's own page.
//
// The files are open to everybody and have no data of the cluster. A page gets its data from the REST API, as any other
// client does, so the package knows nothing of callers.
package webui

import (
	"embed"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path"
	"strings"
)

// Path is where the interface is.
const Path = "/ui/"

const index = "index.html"

// ownPolicy lets the daemon's own page load nothing from elsewhere, and turn no text into markup.
const ownPolicy = "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"

//go:embed page
var page embed.FS

// Check fails if there is no web interface in a folder.
func Check(folder string) error {
	if !isFile(os.DirFS(folder), index) {
		return fmt.Errorf("%s has no %s", folder, index)
	}
	return nil
}

// Handler serves the paths below Path from folder. While that is empty or has no interface, it serves the daemon's own
// page.
func Handler(folder string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		files, root, policy := fs.FS(page), "page", ownPolicy
		if folder != "" && Check(folder) == nil {
			files = os.DirFS(folder)
			root = "."
			policy = "frame-ancestors 'self'"
		}
		name := path.Join(root, strings.TrimPrefix(r.URL.Path, Path))
		// Interfaces have addresses of their own below Path, which their first page understands. Hidden files, such as
		// those of a git clone, count as not there.
		if strings.Contains(r.URL.Path, "/.") || !isFile(files, name) {
			name = path.Join(root, index)
		}
		w.Header().Set("Content-Security-Policy", policy)
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-cache")
		http.ServeFileFS(w, r, files, name)
	})
}

func isFile(files fs.FS, name string) bool {
	info, err := fs.Stat(files, name)
	return err == nil && info.Mode().IsRegular()
}

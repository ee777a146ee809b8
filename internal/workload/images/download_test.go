package images

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/testenv/poll"
)

// big is the content of a file that takes several reads.
var big = strings.Repeat("0123456789abcdef", 1<<16)

func isRoot(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, "/rootfs.tar.xz") }

func TestDownloadGoesOnWhereItWasCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, m := newImageServer(t), newCluster(t).member("id1")
		s.inMemory(m)
		want := s.publish(t, "20260101", big)
		cuts := 0
		s.act(func(w http.ResponseWriter, r *http.Request, data []byte) bool {
			if !isRoot(r) || cuts == 2 {
				return false
			}
			cuts++
			var from int
			_, _ = fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-", &from) // without a range it is 0
			w.Header().Set("Content-Length", fmt.Sprint(len(data)-from))
			if from > 0 {
				w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", from, len(data)-1, len(data)))
				w.WriteHeader(http.StatusPartialContent)
			}
			_, _ = w.Write(data[from : from+300_000])
			panic(http.ErrAbortHandler)
		})
		row, err := m.resolve("default", s.source("tiny"))
		if err != nil || row.Fingerprint != want {
			t.Fatalf("it is %+v, %v", row, err)
		}
		if asked := s.requests(); !strings.Contains(asked, "rootfs.tar.xz bytes=300000-\n") || !strings.HasSuffix(asked, "rootfs.tar.xz bytes=600000-") {
			t.Errorf("the server was asked for\n%s", asked)
		}
	})
}

func TestServerInTroubleEndsADownloadSoonAndIsUsedAgainOnceItIsWell(t *testing.T) {
	stall := func(w http.ResponseWriter, r *http.Request, data []byte) bool {
		w.Header().Set("Content-Length", fmt.Sprint(len(data)))
		_, _ = w.Write(data[:len(data)/2])
		w.(http.Flusher).Flush()
		<-r.Context().Done()
		return true
	}
	silent := func(_ http.ResponseWriter, r *http.Request, _ []byte) bool {
		<-r.Context().Done()
		panic(http.ErrAbortHandler) // otherwise there would be an empty answer in the end
	}
	status := func(code int) func(http.ResponseWriter, *http.Request, []byte) bool {
		return func(w http.ResponseWriter, _ *http.Request, _ []byte) bool { w.WriteHeader(code); return true }
	}
	onlyRoot := func(trouble func(http.ResponseWriter, *http.Request, []byte) bool) func(http.ResponseWriter, *http.Request, []byte) bool {
		return func(w http.ResponseWriter, r *http.Request, data []byte) bool {
			return isRoot(r) && trouble(w, r, data)
		}
	}
	for name, tt := range map[string]struct {
		trouble func(http.ResponseWriter, *http.Request, []byte) bool
		why     string
		within  time.Duration
	}{
		"does not answer":       {silent, "the server sent less than 64 KiB in 30s", time.Minute},
		"stalls in its list":    {stall, "the server sent less than", time.Minute},
		"answers 500":           {status(500), "500 Internal Server Error", time.Minute},
		"stalls in a file":      {onlyRoot(stall), "the server sent less than 64 KiB in 30s", 3 * time.Minute},
		"answers 503 to a file": {onlyRoot(status(503)), "503 Service Unavailable", time.Minute},
		"answers 403 to a file": {onlyRoot(status(403)), "403 Forbidden", time.Second},
		"has not the file":      {onlyRoot(status(404)), "resource not found", time.Second},
		"has a shorter file": {onlyRoot(func(w http.ResponseWriter, _ *http.Request, _ []byte) bool { _, _ = w.Write([]byte("x")); return true }),
			"has 1 bytes, but the image server's index lists", time.Second},
		"has another file": {onlyRoot(func(w http.ResponseWriter, _ *http.Request, data []byte) bool {
			_, _ = w.Write([]byte(strings.Repeat("x", len(data))))
			return true
		}), "Hash mismatch for", time.Second},
		"sends to a place without HTTPS": {func(w http.ResponseWriter, r *http.Request, _ []byte) bool {
			http.Redirect(w, r, "http://images.example/x", http.StatusFound)
			return true
		}, "a location that is not allowed", time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, m := newImageServer(t), newCluster(t).member("id1")
				s.inMemory(m)
				want := s.publish(t, "20260101", big)
				s.act(tt.trouble)
				begun := time.Now()
				if row, err := m.resolve("default", s.source("tiny")); err == nil || !strings.Contains(err.Error(), tt.why) {
					t.Errorf("it gives %+v, %v", row, err)
				}
				if took := time.Since(begun); took > tt.within {
					t.Errorf("it took %v", took)
				}
				s.act(nil)
				if row, err := m.resolve("default", s.source("tiny")); err != nil || row.Fingerprint != want {
					t.Errorf("when the server is well: %+v, %v", row, err)
				}
			})
		})
	}
}

func TestTwoWhoWantAnImageDownloadItOnce(t *testing.T) {
	s, m := serveImages(t), newCluster(t).member("id1")
	fingerprint := s.publish(t, "20260101", big)
	both, said := make(chan struct{}), make([]string, 2)
	s.act(func(_ http.ResponseWriter, r *http.Request, _ []byte) bool {
		if isRoot(r) {
			<-both
		}
		return false
	})
	var wg sync.WaitGroup
	for i := range said {
		wg.Go(func() {
			_, err := m.ResolveWith(t.Context(), m.Local(), "default", s.source("tiny"), nil, func(text string) { said[i] = text })
			if err != nil {
				t.Error(err)
			}
		})
	}
	poll.Require(t, time.Minute, "both requests listen", poll.True(func() bool { return m.listeners(fingerprint) >= 2 }))
	close(both)
	wg.Wait()
	if asked := s.requests(); strings.Count(asked, "rootfs.tar.xz") != 1 {
		t.Errorf("the server was asked for\n%s", asked)
	}
	for _, text := range said {
		if !strings.HasPrefix(text, "rootfs: 100% (") {
			t.Errorf("one hears at last %q", text)
		}
	}
}

// listeners counts the requests that wait for the download of an image.
func (m *member) listeners(fingerprint string) int {
	n := 0
	m.audience.Each(fingerprint, func(func(string)) { n++ })
	return n
}

func TestTwoMembersCanGetAnImageAtTheSameTime(t *testing.T) {
	c := newClusterOf(t, 2)
	s, one, two := serveImages(t), c.member("id1"), c.member("id2")
	want := s.publish(t, "20260101", "one")
	s.act(func(_ http.ResponseWriter, r *http.Request, _ []byte) bool {
		if isRoot(r) {
			s.act(nil)
			if _, err := two.resolve("default", s.source("tiny")); err != nil {
				t.Errorf("on the faster member: %v", err)
			}
		}
		return false
	})
	if row, err := one.resolve("default", s.source("tiny")); err != nil || row.Fingerprint != want {
		t.Errorf("on the slower member: %+v, %v", row, err)
	}
}

func TestImageOfAURL(t *testing.T) {
	s, m := serveImages(t), newCluster(t).member("id1")
	m.cfg.Architectures = []string{"x86_64", "i686"}
	data := tarOf(t, tiny()...)
	s.files["/files/tiny.tar"], s.files["/plain"] = data, data
	s.act(func(w http.ResponseWriter, r *http.Request, _ []byte) bool {
		if r.URL.Path != "/tiny" {
			return false
		}
		if r.Method != http.MethodHead || r.Header.Get("Incus-Server-Architectures") != "x86_64, i686" || r.Header.Get("Incus-Server-Version") != api.Version {
			t.Errorf("it is asked %s %v", r.Method, r.Header)
		}
		w.Header().Set("Incus-Image-Hash", strings.ToUpper(printOf(data)))
		w.Header().Set("Incus-Image-URL", "files/tiny.tar")
		return true
	})
	get := func(path string) (*state.Image, error) {
		from := FromURL(s.URL+path, s.source("").Certificate)
		return m.Download(t.Context(), from, Wanted{Project: "default", Aliases: []string{"mine"}}, nil, func(string) {})
	}
	if row, err := get("/tiny"); err != nil || row.Fingerprint != printOf(data) || row.Source != nil || row.Filename != "tiny.tar" || row.Cached {
		t.Errorf("it is %+v, %v", row, err)
	}
	if _, err := get("/plain"); !errors.Is(err, api.BadRequest) || err.Error() != "Missing Incus-Image-Hash header" {
		t.Errorf("a plain file: %v", err)
	}
	if _, err := m.Download(t.Context(), FromURL("http://images.example/x", ""), Wanted{Project: "default"}, nil, func(string) {}); !errors.Is(err, api.BadRequest) {
		t.Errorf("without HTTPS: %v", err)
	}
}

package images

import (
	"bytes"
	"context"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// An imageServer speaks simplestreams on this machine. The test changes its files.
type imageServer struct {
	*httptest.Server
	mu    sync.Mutex
	files map[string][]byte
	// trouble, if not nil, may answer in place of the server. It reports whether it did.
	trouble func(w http.ResponseWriter, r *http.Request, data []byte) bool
	asked   []string
}

// act sets trouble.
func (s *imageServer) act(trouble func(w http.ResponseWriter, r *http.Request, data []byte) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trouble = trouble
}

func serveImages(t *testing.T) *imageServer {
	s := newImageServer(t)
	s.StartTLS()
	return s
}

func newImageServer(t *testing.T) *imageServer {
	s := &imageServer{files: map[string][]byte{}}
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		s.asked = append(s.asked, strings.TrimSpace(r.URL.Path+" "+r.Header.Get("Range")))
		data, ok := s.files[r.URL.Path]
		trouble := s.trouble
		s.mu.Unlock()
		switch {
		case trouble != nil && trouble(w, r, data):
		case !ok:
			http.NotFound(w, r)
		default:
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(data))
		}
	}))
	s.Config.ErrorLog = log.New(io.Discard, "", 0) // some tests refuse its certificate
	t.Cleanup(s.Close)
	s.files["/streams/v1/index.json"] = []byte(`{"index":{"images":{"datatype":"image-downloads","path":"streams/v1/images.json","products":["tiny"]}}}`)
	return s
}

// inMemory starts the server on a network that only the member m has. There the time of a synctest bubble goes on while
// somebody waits.
func (s *imageServer) inMemory(m *member) {
	all := &pipes{arriving: make(chan net.Conn), closed: make(chan struct{})}
	s.Listener.Close()
	s.Listener = all
	s.StartTLS()
	m.cfg.Dial = all.dial
	m.t.Cleanup(s.CloseClientConnections)
}

type pipes struct {
	arriving chan net.Conn
	once     sync.Once
	closed   chan struct{}
}

func (p *pipes) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	ours, theirs := net.Pipe()
	select {
	case p.arriving <- theirs:
		return ours, nil
	case <-p.closed:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case conn := <-p.arriving:
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

func (p *pipes) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 443} }

// publish replaces the only build of the server, and returns its fingerprint.
func (s *imageServer) publish(t *testing.T, serial, motd string) string {
	t.Helper()
	meta, root := tarOf(t, entry{name: "metadata.yaml", body: goodMetadata}), tarOf(t, entry{name: "motd", body: motd})
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.files {
		if strings.HasPrefix(name, "/images/") {
			delete(s.files, name)
		}
	}
	dir := "images/" + serial + ":00/"
	s.files["/"+dir+"incus.tar.xz"], s.files["/"+dir+"rootfs.tar.xz"] = meta, root
	s.files["/streams/v1/images.json"] = fmt.Appendf(nil, `{"products":{"tiny":{"aliases":"tiny,tiny/1","arch":"amd64","os":"Tiny","release":"1","versions":{%q:{"items":{
		"incus.tar.xz":{"ftype":"incus.tar.xz","path":"%sincus.tar.xz","size":%d,"sha256":%q,"combined_rootxz_sha256":%q},
		"root":{"ftype":"root.tar.xz","path":"%[2]srootfs.tar.xz","size":%[6]d,"sha256":%[7]q}}}}}}}`,
		serial, dir, len(meta), printOf(meta), printOf(meta, root), len(root), printOf(root))
	return printOf(meta, root)
}

// requests returns what the server was asked since the last call.
func (s *imageServer) requests() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	asked := strings.Join(s.asked, "\n")
	s.asked = nil
	return asked
}

func (s *imageServer) source(alias string) api.InstanceSource {
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
	return api.InstanceSource{Server: s.URL, Protocol: "simplestreams", Certificate: string(certificate), Alias: alias}
}

func (m *member) resolve(project string, source api.InstanceSource) (*state.Image, error) {
	return m.ResolveWith(m.t.Context(), m.Local(), project, source, nil, func(string) {})
}

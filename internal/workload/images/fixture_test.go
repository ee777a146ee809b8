package images

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"math"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// A cluster is one set of tables for several members.
type cluster struct {
	t      testing.TB
	mu     sync.Mutex
	tables *state.Store
	index  uint64
	// down is true while the cluster has no quorum.
	down bool
}

func newCluster(t testing.TB) *cluster {
	c := &cluster{t: t, tables: state.New()}
	c.must(state.KindClusterInit, state.ClusterInit{ClusterID: "c1", Member: state.Member{
		ID: "id1", Certificate: "cert", Fingerprint: "fp1", Architecture: "x86_64", CommandVersion: state.CommandVersion}})
	return c
}

func (c *cluster) must(kind string, body any) {
	c.t.Helper()
	cmd, err := state.NewCommand(kind, "", time.Now(), nil, body)
	if err != nil {
		c.t.Fatal(err)
	}
	if res, err := c.apply(cmd); err != nil || res.Err != nil {
		c.t.Fatalf("%s: %v, %v", kind, err, res.Err)
	}
}

func (c *cluster) apply(cmd state.Command) (state.Result, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	entry, err := state.EncodeEntry([]state.Command{cmd})
	if err != nil {
		return state.Result{}, err
	}
	c.index++
	results, _, err := c.tables.Apply(c.index, 1, entry)
	if err != nil {
		return state.Result{}, err
	}
	return results[0], nil
}

// A member is a Service with a disk of its own. It reads the tables of the cluster.
type member struct {
	controller.Store
	*Service
	*cluster
	id string
	// leads says that the member is the leader, as it sees it.
	leads atomic.Bool
}

func (c *cluster) member(id string) *member {
	m := &member{cluster: c, id: id}
	env := controller.Env{Store: m, Now: time.Now, Log: slog.New(slog.DiscardHandler)}
	m.Service = New(Config{Dir: filepath.Join(c.t.TempDir(), "images"), DatabaseDir: c.t.TempDir(), Env: env})
	m.cfg.Peer = func(*state.Member) http.RoundTripper { return unreachable{} }
	return m
}

// unreachable is the transport to a member that is down.
type unreachable struct{}

func (unreachable) RoundTrip(*http.Request) (*http.Response, error) { return nil, io.ErrClosedPipe }

func (m *member) ID() string { return m.id }
func (m *member) Local() *raftstore.View {
	view := &raftstore.View{View: m.tables.View()}
	if m.leads.Load() {
		view.Leader = m.id
	}
	return view
}
func (m *member) Read(context.Context) (*raftstore.View, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.down {
		return nil, api.NoQuorum
	}
	return m.Local(), nil
}
func (m *member) Propose(_ context.Context, cmd state.Command) (state.Result, error) {
	res, err := m.apply(cmd)
	if err == nil && res.Err != nil {
		err = res.Err
	}
	return res, err
}

// An entry is a file of a tar.
type entry struct {
	name, body, link string
	kind             byte
	mode             int64
	more             map[string]string
}

func tarOf(t testing.TB, entries ...entry) []byte {
	t.Helper()
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, e := range entries {
		if e.kind == 0 {
			e.kind = tar.TypeReg
		}
		if e.mode == 0 {
			e.mode = 0o755
		}
		head := &tar.Header{Name: e.name, Typeflag: e.kind, Linkname: e.link, Size: int64(len(e.body)), Mode: e.mode,
			Uid: os.Getuid(), Gid: os.Getgid(), ModTime: time.Unix(1_700_000_000, 0), PAXRecords: e.more}
		if err := w.WriteHeader(head); err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(w, e.body); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

const goodMetadata = `{architecture: amd64, creation_date: 1767312000, expiry_date: 1769904000, properties: {os: Tinybox, release: 13}}`

// tiny returns the entries of a small unified image, with more entries behind them.
func tiny(more ...entry) []entry {
	return append([]entry{
		{name: "./metadata.yaml", body: goodMetadata}, {name: "templates/hostname.tpl", body: "{{ container.name }}"},
		{name: "rootfs/", kind: tar.TypeDir}, {name: "rootfs/bin/", kind: tar.TypeDir}, {name: "rootfs/bin/sh", body: "shell", mode: 0o4755},
	}, more...)
}

func gzipped(data []byte) []byte {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, _ = w.Write(data) // a buffer takes everything
	_ = w.Close()
	return out.Bytes()
}

// form returns a split image as clients send it.
func form(t testing.TB, metadata, rootfs []byte) (contentType string, body []byte) {
	t.Helper()
	var out bytes.Buffer
	w := multipart.NewWriter(&out)
	writePart(t, w, metadataName, "meta.tar", metadata)
	writePart(t, w, rootfsName, "rootfs.tar", rootfs)
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return w.FormDataContentType(), out.Bytes()
}

func writePart(t testing.TB, w *multipart.Writer, name, file string, data []byte) {
	t.Helper()
	part, err := w.CreateFormFile(name, file)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := part.Write(data); err != nil {
		t.Fatal(err)
	}
}

func printOf(parts ...[]byte) string {
	sum := sha256.Sum256(bytes.Join(parts, nil))
	return hex.EncodeToString(sum[:])
}

// add uploads an image to the project "default".
func (m *member) add(contentType string, body []byte) (string, error) {
	u, err := m.Receive(m.t.Context(), contentType, bytes.NewReader(body), math.MaxInt64)
	if err != nil {
		return "", err
	}
	return u.Fingerprint, m.Add(m.t.Context(), allowance.Unlimited, u, Wanted{Project: api.DefaultProject}, nil)
}

func (m *member) mustAdd(contentType string, body []byte) string {
	m.t.Helper()
	fingerprint, err := m.add(contentType, body)
	if err != nil {
		m.t.Fatal(err)
	}
	return fingerprint
}

// unpack returns what is in an image: each path with its content, or with where a link leads.
func (m *member) unpack(fingerprint string) (map[string]string, error) {
	into := m.t.TempDir()
	if err := m.Unpack(m.t.Context(), fingerprint, into, 0, func(string) {}); err != nil {
		return nil, err
	}
	found := map[string]string{}
	err := filepath.Walk(into, func(at string, info os.FileInfo, err error) error {
		if err != nil {
			return err
		}
		name := strings.TrimPrefix(at, into+"/")
		switch mode := info.Mode(); {
		case mode.IsRegular():
			data, err := os.ReadFile(at)
			found[name] = string(data)
			return err
		case mode&os.ModeSymlink != 0:
			target, err := os.Readlink(at)
			found[name] = "-> " + target
			return err
		case !mode.IsDir():
			found[name] = mode.Type().String()
		}
		return nil
	})
	return found, err
}

// serving makes a member give its images to others, as the REST API does.
func (m *member) serving() (address string, transport http.RoundTripper) {
	s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		e, err := m.Open(strings.TrimPrefix(r.URL.Path, PathFiles))
		if err != nil {
			http.Error(w, fmt.Sprintf(`{"type":"error","error":%q,"error_code":404}`, err), http.StatusNotFound)
			return
		}
		defer e.Close()
		_ = e.Send(w, r) // the other side notices
	}))
	m.t.Cleanup(s.Close)
	return s.Listener.Addr().String(), s.Client().Transport
}

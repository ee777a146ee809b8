// Package guest serves the guest API, which the containers of this host find at /dev/incus/sock.
//
// One socket serves all containers: its directory is mounted into each, so that a new daemon serves those that are running.
// The connecting process identifies the container. Only the container's root user is authorized, and only for the
// container's own configuration. Callers are untrusted, so their connections, requests and changes are limited.
//
// The package does not know how containers are run, nor how a change is replicated.
package guest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/server/listen"
	"incusd/internal/shared/bounded"
	"incusd/internal/state"
)

const (
	// maxConnections is how many connections a container may have at a time.
	maxConnections = 32
	// changeInterval is the least time between two changes of a container's state.
	changeInterval = time.Second
	// writeTimeout limits a write to a container that does not read.
	writeTimeout = 10 * time.Second
	maxBody      = 4 << 10
)

// Config has the dependencies of a Server. All fields are required.
type Config struct {
	// Local returns the local view, which may be stale.
	Local func() *raftstore.View
	// Peer returns the instance ID of the connected process, and whether that is root in its container.
	Peer func(*net.UnixConn) (id string, root bool, err error)
	// SetReady records whether a container says that it is ready.
	SetReady func(ctx context.Context, id string, ready bool) error
	// Name returns the location of a standalone server.
	Name func() string
	Now  func() time.Time
	Log  *slog.Logger
}

// A Server serves the guest API.
type Server struct {
	cfg  Config
	http *http.Server

	mu      sync.Mutex
	open    map[string]int       // connections by container
	changed map[string]time.Time // when each has changed its state
}

// New returns a Server that does not listen yet.
func New(cfg Config) *Server {
	s := &Server{cfg: cfg, open: map[string]int{}, changed: map[string]time.Time{}}
	mux := http.NewServeMux()
	for pattern, handle := range map[string]handler{
		"GET /{$}":              s.root,
		"GET /1.0":              s.get,
		"PATCH /1.0":            s.patch,
		"GET /1.0/config":       s.keys,
		"GET /1.0/config/{key}": s.key,
		"GET /1.0/devices":      s.devices,
		"GET /1.0/meta-data":    s.metadata,
		"GET /1.0/events":       s.events,
	} {
		mux.Handle(pattern, s.authorize(handle))
	}
	s.http = &http.Server{
		Handler: mux, ReadHeaderTimeout: 10 * time.Second, WriteTimeout: writeTimeout, IdleTimeout: time.Minute, MaxHeaderBytes: 16 << 10,
		ErrorLog: slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, callerKey{}, c.(*conn))
		},
	}
	return s
}

// Listen opens the socket in dir for all containers.
func (s *Server) Listen(dir string) (net.Listener, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, "sock")
	ln, err := listen.Unix(path, "")
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o666); err != nil {
		ln.Close()
		return nil, err
	}
	return &listener{ln.(*net.UnixListener), s}, nil
}

// Serve serves requests until Close is called.
func (s *Server) Serve(ln net.Listener) error {
	if err := s.http.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// Close closes all connections.
func (s *Server) Close() error { return s.http.Close() }

type callerKey struct{}

// A conn knows which container is at its other end. That is determined when it is accepted, because the peer's
// process ID may be reused later.
type conn struct {
	*net.UnixConn
	id    string
	root  bool
	close func()
}

func (c *conn) Close() error {
	c.close()
	return c.UnixConn.Close()
}

// A listener accepts the connections of known containers, up to maxConnections each.
type listener struct {
	*net.UnixListener
	server *Server
}

func (l *listener) Accept() (net.Conn, error) {
	for {
		c, err := l.AcceptUnix()
		if err != nil {
			return nil, err
		}
		id, root, err := l.server.cfg.Peer(c)
		if err != nil {
			l.server.cfg.Log.Debug("cannot identify the container of a guest API connection", "err", err)
		}
		if release, ok := l.server.admit(id); ok && id != "" {
			return &conn{UnixConn: c, id: id, root: root, close: release}, nil
		}
		c.Close()
	}
}

func (s *Server) admit(id string) (release func(), ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open[id] == maxConnections {
		return nil, false
	}
	s.open[id]++
	return sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.open[id]--
		if s.open[id] == 0 {
			delete(s.open, id)
		}
	}), true
}

// A caller is the instance that has sent a request, with its expanded configuration.
type caller struct {
	view    *raftstore.View
	row     *state.Instance
	config  map[string]string
	devices map[string]map[string]string
}

type handler func(w http.ResponseWriter, r *http.Request, i caller)

// find returns an instance as it is configured now.
func (s *Server) find(id string) (caller, bool) {
	view := s.cfg.Local()
	row, ok := view.Instance(id)
	if !ok {
		return caller{}, false
	}
	i := caller{view: view, row: row}
	i.config, i.devices = view.Expand(row)
	for name, device := range i.devices {
		if device["type"] == "nic" && device["hwaddr"] == "" {
			device = withKey(device, "hwaddr", row.HWAddr(name, device))
		}
		i.devices[name] = device
	}
	return i, true
}

func (s *Server) authorize(handle handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		peer := r.Context().Value(callerKey{}).(*conn)
		i, ok := s.find(peer.id)
		on, set := api.ParseBool(i.config["security.guestapi"])
		switch {
		case !peer.root:
			http.Error(w, "Access denied for non-root user", http.StatusUnauthorized)
		case !ok:
			http.Error(w, "not found", http.StatusNotFound)
		case set && !on:
			http.Error(w, "not authorized", http.StatusForbidden)
		default:
			r.Body = http.MaxBytesReader(w, r.Body, maxBody)
			handle(w, r, i)
		}
	})
}

func (s *Server) root(w http.ResponseWriter, _ *http.Request, _ caller) {
	writeJSON(w, []string{"/1.0"})
}

// serverInfo is the response of GET /1.0.
type serverInfo struct {
	State        string `json:"state"`
	APIVersion   string `json:"api_version"`
	InstanceType string `json:"instance_type"`
	Location     string `json:"location"`
}

func (s *Server) get(w http.ResponseWriter, _ *http.Request, i caller) {
	out := serverInfo{State: "Started", APIVersion: "1.0", InstanceType: api.InstanceContainer, Location: s.cfg.Name()}
	if i.row.Config[state.ReadyKey] == "true" {
		out.State = api.Ready.String()
	}
	if m, ok := i.view.Member(i.row.MemberID); ok && i.view.Cluster().Enabled {
		out.Location = m.Name
	}
	writeJSON(w, out)
}

func (s *Server) patch(w http.ResponseWriter, r *http.Request, i caller) {
	var body struct {
		State string `json:"state"`
	}
	data, err := io.ReadAll(r.Body)
	if err == nil {
		err = bounded.Unmarshal(bounded.First(data), &body, bounded.Small)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if body.State != "Ready" && body.State != "Started" {
		http.Error(w, fmt.Sprintf("Invalid state %q", body.State), http.StatusBadRequest)
		return
	}
	ready := body.State == "Ready"
	if ready != (i.row.Config[state.ReadyKey] == "true") {
		if !s.mayChange(i.row.ID) {
			http.Error(w, "too many changes", http.StatusTooManyRequests)
			return
		}
		if err := s.cfg.SetReady(r.Context(), i.row.ID, ready); err != nil {
			s.cfg.Log.Warn("cannot record a guest's ready state", "instance", i.row.Name, "project", i.row.Project, "err", err)
			http.Error(w, "try again", http.StatusServiceUnavailable)
			return
		}
	}
	writeText(w, "")
}

// mayChange limits how often a container can change the cluster's state.
func (s *Server) mayChange(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.changed, func(_ string, at time.Time) bool { return s.cfg.Now().Sub(at).Abs() > changeInterval })
	if _, early := s.changed[id]; early {
		return false
	}
	s.changed[id] = s.cfg.Now()
	return true
}

// readable reports whether a container may read a key.
func readable(key string) bool {
	return strings.HasPrefix(key, "user.") || strings.HasPrefix(key, "cloud-init.")
}

func (s *Server) keys(w http.ResponseWriter, _ *http.Request, i caller) {
	urls := []string{}
	for key := range i.config {
		if readable(key) {
			urls = append(urls, "/1.0/config/"+key)
		}
	}
	slices.Sort(urls)
	writeJSON(w, urls)
}

func (s *Server) key(w http.ResponseWriter, r *http.Request, i caller) {
	key := r.PathValue("key")
	value, ok := i.config[key]
	switch {
	case !readable(key):
		http.Error(w, "not authorized", http.StatusForbidden)
	case !ok:
		http.Error(w, "not found", http.StatusNotFound)
	default:
		writeText(w, value)
	}
}

func (s *Server) devices(w http.ResponseWriter, _ *http.Request, i caller) { writeJSON(w, i.devices) }

func (s *Server) metadata(w http.ResponseWriter, _ *http.Request, i caller) {
	writeText(w, fmt.Sprintf("#cloud-config\ninstance-id: %s\nlocal-hostname: %s\n%s",
		i.row.Config["volatile.cloud-init.instance-id"], i.row.Name, i.config["user.meta-data"]))
}

// writeJSON and writeText ignore errors, which mean that the container has disconnected.
func writeJSON(w http.ResponseWriter, value any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(value)
}

func writeText(w http.ResponseWriter, text string) {
	w.Header().Set("Content-Type", "application/octet-stream")
	_, _ = w.Write([]byte(text))
}

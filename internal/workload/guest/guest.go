// Package guest answers the containers of this machine, at /dev/incus/sock inside of them.
//
// One socket serves all containers: its folder is mounted into each, so that a new daemon serves those that run already.
// Which container asks follows from the process that has connected. Only its root gets an answer, and only about the
// container's own configuration. The callers are untrusted clients: what they may take is limited.
//
// The package does not know how containers are run, nor how a change is replicated.
package guest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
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
	"incusd/internal/state"
)

const (
	// perContainer is how many connections a container may have at a time.
	perContainer = 32
	// changePause is the time between two changes of a container's state.
	changePause = time.Second
	// takeTime is how long a container may take nothing of what it is told.
	takeTime = 10 * time.Second
	maxBody  = 4 << 10
)

// Config is what a Server works with. All fields are required.
type Config struct {
	// Local returns this member's tables, which may be behind.
	Local func() *raftstore.View
	// Peer returns the instance ID of whoever has connected, and whether it is root there.
	Peer func(*net.UnixConn) (id string, root bool, err error)
	// SetReady notes whether a container says that it is ready.
	SetReady func(ctx context.Context, id string, ready bool) error
	// Name is this server's while it is in no cluster.
	Name func() string
	Now  func() time.Time
	Log  *slog.Logger
}

// A Server answers containers.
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
		mux.Handle(pattern, s.allowed(handle))
	}
	s.http = &http.Server{
		Handler: mux, ReadHeaderTimeout: 10 * time.Second, WriteTimeout: takeTime, IdleTimeout: time.Minute, MaxHeaderBytes: 16 << 10,
		ErrorLog: slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, callerKey{}, c.(*conn))
		},
	}
	return s
}

// Listen opens the socket in folder for all containers.
func (s *Server) Listen(folder string) (net.Listener, error) {
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return nil, err
	}
	path := filepath.Join(folder, "sock")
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

// Serve answers until Close is called.
func (s *Server) Serve(ln net.Listener) error {
	if err := s.http.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// Close ends all connections.
func (s *Server) Close() error { return s.http.Close() }

type callerKey struct{}

// A conn knows which container is at its other end. That is found out at once: later, the ID of the process that has
// connected could be another one's.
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

// A listener lets in those whose container is known and has not too many connections.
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
			l.server.cfg.Log.Debug("cannot find out which container asks", "err", err)
		}
		if leave, ok := l.server.enter(id); ok && id != "" {
			return &conn{UnixConn: c, id: id, root: root, close: leave}, nil
		}
		c.Close()
	}
}

func (s *Server) enter(id string) (leave func(), ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open[id] == perContainer {
		return nil, false
	}
	s.open[id]++
	return sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.open[id]--; s.open[id] == 0 {
			delete(s.open, id)
		}
	}), true
}

// An asker is the instance that asks, with all that it is configured to be.
type asker struct {
	view    *raftstore.View
	row     *state.Instance
	config  map[string]string
	devices map[string]map[string]string
}

type handler func(w http.ResponseWriter, r *http.Request, i asker)

// find returns an instance as it is configured now.
func (s *Server) find(id string) (asker, bool) {
	view := s.cfg.Local()
	if view == nil {
		return asker{}, false
	}
	row, ok := view.Instance(id)
	if !ok {
		return asker{}, false
	}
	i := asker{view: view, row: row}
	i.config, i.devices = view.Expand(row)
	for name, device := range i.devices {
		if device["type"] == "nic" && device["hwaddr"] == "" {
			device = cloneWith(device, "hwaddr", row.HWAddr(name, device))
		}
		i.devices[name] = device
	}
	return i, true
}

func (s *Server) allowed(handle handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		caller := r.Context().Value(callerKey{}).(*conn)
		i, ok := s.find(caller.id)
		on, set := api.ParseBool(i.config["security.guestapi"])
		switch {
		case !caller.root:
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

func (s *Server) root(w http.ResponseWriter, _ *http.Request, _ asker) { answer(w, []string{"/1.0"}) }

// about is what GET /1.0 says.
type about struct {
	State        string `json:"state"`
	APIVersion   string `json:"api_version"`
	InstanceType string `json:"instance_type"`
	Location     string `json:"location"`
}

func (s *Server) get(w http.ResponseWriter, _ *http.Request, i asker) {
	out := about{State: "Started", APIVersion: "1.0", InstanceType: api.InstanceContainer, Location: s.cfg.Name()}
	if i.row.Config[state.ReadyKey] == "true" {
		out.State = api.Ready.String()
	}
	if m, ok := i.view.Member(i.row.MemberID); ok && i.view.Cluster().Enabled {
		out.Location = m.Name
	}
	answer(w, out)
}

func (s *Server) patch(w http.ResponseWriter, r *http.Request, i asker) {
	var body struct {
		State string `json:"state"`
	}
	if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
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
	text(w, "")
}

// mayChange limits how often a container can change the cluster's state.
func (s *Server) mayChange(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for other, at := range s.changed {
		if s.cfg.Now().Sub(at).Abs() > changePause {
			delete(s.changed, other)
		}
	}
	if _, early := s.changed[id]; early {
		return false
	}
	s.changed[id] = s.cfg.Now()
	return true
}

// readable are the keys that a container may read.
func readable(key string) bool {
	return strings.HasPrefix(key, "user.") || strings.HasPrefix(key, "cloud-init.")
}

func (s *Server) keys(w http.ResponseWriter, _ *http.Request, i asker) {
	urls := []string{}
	for key := range i.config {
		if readable(key) {
			urls = append(urls, "/1.0/config/"+key)
		}
	}
	slices.Sort(urls)
	answer(w, urls)
}

func (s *Server) key(w http.ResponseWriter, r *http.Request, i asker) {
	key := r.PathValue("key")
	value, ok := i.config[key]
	switch {
	case !readable(key):
		http.Error(w, "not authorized", http.StatusForbidden)
	case !ok:
		http.Error(w, "not found", http.StatusNotFound)
	default:
		text(w, value)
	}
}

func (s *Server) devices(w http.ResponseWriter, _ *http.Request, i asker) { answer(w, i.devices) }

func (s *Server) metadata(w http.ResponseWriter, _ *http.Request, i asker) {
	text(w, fmt.Sprintf("#cloud-config\ninstance-id: %s\nlocal-hostname: %s\n%s",
		i.row.Config["volatile.cloud-init.instance-id"], i.row.Name, i.config["user.meta-data"]))
}

// answer and text write to a container that may have left; then there is nothing to do.
func answer(w http.ResponseWriter, what any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(what)
}

func text(w http.ResponseWriter, what string) {
	w.Header().Set("Content-Type", "application/octet-stream")
	_, _ = w.Write([]byte(what))
}

package listen

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config"
	"incusd/internal/raftstore"
	"incusd/internal/resolve"
)

// Func opens a listener, as net.Listen does.
type Func func(network, address string) (net.Listener, error)

// A Config says how a server listens.
type Config struct {
	// Listen opens an address: net.Listen, except in tests.
	Listen Func
	// Proxies returns a comma-separated list of the proxies that may tell a client's address.
	Proxies  func() string
	Identity Identity
	// Members takes the connections of the cluster's members. It is nil if the listeners are only for clients.
	Members *raftstore.Endpoint
	Handler http.Handler
	// ConnContext is the field of http.Server with that name. It may be nil.
	ConnContext func(context.Context, net.Conn) context.Context
	Log         *slog.Logger
}

// Listeners are the HTTPS listeners of one server. All of them give the same answers.
type Listeners struct {
	cfg    Config
	server *Server

	mu   sync.Mutex
	open map[string]net.Listener // by configured address
	// held has the addresses that a running join needs besides the configured ones, and how often each is needed.
	held map[string]int
	// unavailable has the errors of the configured addresses that could not be opened.
	unavailable map[string]error
	// closed is true after Close. Then no address may be opened any more.
	closed bool
	wg     sync.WaitGroup
}

// New returns listeners that are not open yet.
func New(cfg Config) *Listeners {
	l := &Listeners{cfg: cfg, open: make(map[string]net.Listener), held: make(map[string]int)}
	l.server = NewServer(cfg.Handler, cfg.ConnContext, cfg.Log)
	// Each stream of a connection may hold a request body in memory, so their number is limited.
	l.server.HTTP2 = &http.HTTP2Config{MaxConcurrentStreams: 64}
	l.server.Protocols = new(http.Protocols)
	l.server.Protocols.SetHTTP1(true)
	l.server.Protocols.SetHTTP2(true)
	l.server.TLSConfig = cfg.Identity.forClients()
	if cfg.Members == nil {
		return l
	}
	l.server.TLSConfig = cfg.Identity.forMembers(l.server.TLSConfig)
	// The server closes the connection when this function returns, so the function must not return earlier.
	l.server.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){
		raftstore.ALPN: func(_ *http.Server, conn *tls.Conn, _ http.Handler) { cfg.Members.Serve(conn) },
	}
	return l
}

// networkOf returns the network for net.Listen. The address 0.0.0.0 means IPv4 only.
func networkOf(address string) string {
	if strings.HasPrefix(address, "0.0.0.0:") {
		return "tcp4"
	}
	return "tcp"
}

// follow makes the server listen on exactly the configured addresses, besides those that a join holds. It opens the new
// addresses before it closes the old ones. If a required one cannot be opened, nothing changes, and follow fails with
// api.AddressInUse, with api.AddressInvalid for an unknown name, or with api.ShuttingDown after Close. Any other address is
// skipped; see Unavailable.
//
// It calls configured when it has the lock, so the last of two concurrent calls never sets older addresses than the first.
func (l *Listeners) follow(configured func() []string, required func(address string) bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := append(slices.Sorted(maps.Keys(l.held)), configured()...)
	want := needed(all)
	opened, unavailable := make(map[string]net.Listener), make(map[string]error)
	var gone []string
	for _, a := range want {
		if l.open[a] != nil {
			continue
		}
		ln, inTheWay, err := l.openOne(a, want)
		gone = append(gone, inTheWay...)
		switch {
		case err == nil:
			opened[a] = ln
		case !required(a):
			unavailable[a] = err
			want = append(want, l.openCovered(a, all, opened)...)
		default:
			for _, o := range opened {
				o.Close()
			}
			l.reopen(gone)
			return err
		}
	}
	l.unavailable = unavailable
	for a, ln := range opened {
		l.serve(a, ln)
	}
	for a, ln := range l.open {
		if !slices.Contains(want, a) && l.held[a] == 0 {
			ln.Close()
			delete(l.open, a)
		}
	}
	return nil
}

// openCovered adds to opened the addresses that an unavailable wildcard would have covered, as far as they are available. It
// returns all those addresses.
func (l *Listeners) openCovered(wildcard string, addresses []string, opened map[string]net.Listener) (covered []string) {
	for _, a := range addresses {
		if a == wildcard || !config.Covers(wildcard, a) || l.closed {
			continue
		}
		covered = append(covered, a)
		if l.open[a] != nil || opened[a] != nil {
			continue
		}
		if ln, err := l.cfg.Listen(networkOf(a), a); err == nil {
			opened[a] = ln
		}
	}
	return covered
}

// Unavailable returns the errors of the configured addresses that are not open, sorted by address.
func (l *Listeners) Unavailable() []error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return collect.Map(slices.Sorted(maps.Keys(l.unavailable)), func(address string) error { return l.unavailable[address] })
}

// needed returns the addresses without empty ones, and without those that another one covers.
func needed(addresses []string) []string {
	var out []string
	for i, a := range addresses {
		covered := a == ""
		for j, b := range addresses {
			if i != j && b != "" && config.Covers(b, a) && (a != b || j < i) {
				covered = true
			}
		}
		if !covered {
			out = append(out, a)
		}
	}
	return out
}

// openOne opens one address. A wildcard cannot be opened while a listener on the same port exists, so openOne closes
// the listeners that are in its way first. It returns their addresses, also when it fails, so that the caller can
// open them again.
func (l *Listeners) openOne(address string, want []string) (ln net.Listener, gone []string, err error) {
	if l.closed {
		return nil, nil, api.ShuttingDown
	}
	if ln, err = l.cfg.Listen(networkOf(address), address); err == nil {
		return ln, nil, nil
	}
	if shared := l.share(err); shared != nil {
		return shared, nil, nil
	}
	for a, old := range l.open {
		if !config.Covers(address, a) && !config.Covers(a, address) || slices.Contains(want, a) || l.held[a] > 0 {
			continue
		}
		old.Close()
		delete(l.open, a)
		gone = append(gone, a)
	}
	if len(gone) > 0 {
		ln, err = l.cfg.Listen(networkOf(address), address)
	}
	if err != nil {
		return nil, gone, listenError(address, err)
	}
	return ln, gone, nil
}

func listenError(address string, err error) error {
	if unknown, ok := errors.AsType[*net.DNSError](err); ok {
		return api.Errorf(api.AddressInvalid, "Couldn't resolve %q: %v", unknown.Name, unknown.Err).WithHint("%s", resolve.Hint)
	}
	problem := api.Errorf(api.AddressInUse, "Cannot listen on %s: %v", address, err)
	if errors.Is(err, syscall.EADDRNOTAVAIL) {
		return problem.WithHint("choose an address of this host (ip address); if a router translates this one to the host (one-to-one NAT), "+
			"first listen on all addresses: incus config set core.https_address=%s", ":"+portOf(address))
	}
	return problem
}

func portOf(address string) string {
	_, port, _ := net.SplitHostPort(address) // the addresses are canonical
	return port
}

// reopen listens again on addresses that were closed for a change that then failed.
func (l *Listeners) reopen(addresses []string) {
	for _, a := range addresses {
		ln, err := l.cfg.Listen(networkOf(a), a)
		if err != nil {
			l.cfg.Log.Error("cannot restore the previous listener", "address", a, "err", err)
			continue
		}
		l.serve(a, ln)
	}
}

func (l *Listeners) serve(address string, ln net.Listener) {
	l.open[address] = ln
	l.wg.Go(func() {
		if err := l.server.ServeTLS(behindProxies(newConnLimiter(ln), l.cfg.Proxies), "", ""); err != nil && !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
			l.cfg.Log.Error("listener stopped", "address", address, "err", err)
		}
	})
	l.cfg.Log.Info("listening", "address", address)
}

// Hold listens on an address while a join needs it, unless an open listener covers it. After release the next follow
// closes the address, if it is not configured by then.
func (l *Listeners) Hold(address string) (release func(), err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for a := range l.open {
		if a != address && config.Covers(a, address) {
			return func() {}, nil
		}
	}
	if l.open[address] == nil {
		ln, gone, err := l.openOne(address, nil)
		if err != nil {
			l.reopen(gone)
			return nil, err
		}
		l.serve(address, ln)
	}
	l.held[address]++
	return sync.OnceFunc(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.held[address]--
		if l.held[address] <= 0 {
			delete(l.held, address)
		}
	}), nil
}

// Close stops all listeners. It waits for the present requests until ctx ends, and then closes the remaining
// connections.
func (l *Listeners) Close(ctx context.Context) {
	l.mu.Lock()
	l.closed = true
	for a, ln := range l.open {
		ln.Close()
		delete(l.open, a)
	}
	l.mu.Unlock()
	l.server.End(ctx)
	l.wg.Wait()
}

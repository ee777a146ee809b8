package listen

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/config"
	"incusd/internal/controller"
	"incusd/internal/resolve"
)

const (
	// retryInterval is the time between two attempts to bind an unavailable address.
	retryInterval = time.Second
	// resolveInterval is how often the host names among the listen addresses are resolved again.
	resolveInterval = 5 * time.Second
	// resolveTimeout limits one such round.
	resolveTimeout = 5 * time.Second
	// defaultMetricsPort is the port of a metrics address without one.
	defaultMetricsPort = 9100
)

// A Reconciler keeps a server's listeners bound to the addresses in its local configuration.
type Reconciler struct {
	// HTTPS serves the REST API and Raft, and Metrics only the metrics. Both must be set before any method is called.
	HTTPS, Metrics *Listeners

	config func() map[string]string
	lookup resolve.Func
	log    *slog.Logger
	retry  controller.Signal // wakes retryBinding
	// loopback records, by host name, whether the last successful lookup has returned a loopback address.
	loopback sync.Map
	// mesh is the argument of the last SetMesh.
	mesh atomic.Pointer[[]string]
}

// NewReconciler returns a Reconciler for the local configuration that localConfig returns.
func NewReconciler(localConfig func() map[string]string, lookup resolve.Func, log *slog.Logger) *Reconciler {
	return &Reconciler{config: localConfig, lookup: lookup, log: log, retry: controller.NewSignal()}
}

// Addresses returns the HTTPS addresses in a local configuration, each with a port.
func Addresses(local map[string]string) []string {
	var out []string
	for _, key := range []string{config.CoreAddress, config.ClusterAddress} {
		if a := local[key]; a != "" {
			out = append(out, config.CanonicalAddress(a, config.DefaultPort))
		}
	}
	return out
}

// metricsAddress returns the metrics address in a local configuration; "" if there is none.
func metricsAddress(local map[string]string) string {
	if a := local[config.MetricsAddress]; a != "" {
		return config.CanonicalAddress(a, defaultMetricsPort)
	}
	return ""
}

// reachableAt returns the address to listen on, so that other members reach this one at address. That is the wildcard
// address if this host resolves the name to a loopback address: the others resolve it to an address that is unknown here.
// An IP address with the same port in core.https_address is taken for that address, because it was chosen to exclude others.
func (r *Reconciler) reachableAt(address string, local map[string]string) string {
	name := resolve.Name(address)
	if name == "" || config.ListensOnAll(local, address) {
		return address
	}
	core, err := netip.ParseAddrPort(addressOf(local, config.CoreAddress))
	if err == nil && core.Addr().IsGlobalUnicast() && strconv.Itoa(int(core.Port())) == portOf(address) {
		return address
	}
	if loopback, _ := r.loopback.Load(name); loopback == true {
		return net.JoinHostPort("::", portOf(address))
	}
	return address
}

// lookUp resolves the name in a member's address for reachableAt, and reports whether the result has changed.
func (r *Reconciler) lookUp(ctx context.Context, address string) (changed bool) {
	name := resolve.Name(address)
	if name == "" {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	found, err := r.lookup.Addresses(ctx, name)
	if err != nil {
		return false
	}
	// net.Listen prefers IPv4, so ::1 beside an IPv4 address does no harm.
	loopback := slices.ContainsFunc(found, func(ip netip.Addr) bool { return ip.IsLoopback() && ip.Is4() == found[0].Is4() })
	before, _ := r.loopback.Swap(name, loopback)
	return (before == true) != loopback
}

// httpsAddresses returns the addresses to listen on for a local configuration.
func (r *Reconciler) httpsAddresses(local map[string]string) []string {
	configured := []string{addressOf(local, config.CoreAddress), r.reachableAt(addressOf(local, config.ClusterAddress), local)}
	return append(configured, r.meshAddresses()...)
}

func (r *Reconciler) meshAddresses() []string { return *cmp.Or(r.mesh.Load(), new([]string)) }

// SetMesh makes the server also listen on its addresses in the cluster's mesh. Run retries those that are unavailable.
func (r *Reconciler) SetMesh(addresses []string) {
	if slices.Equal(addresses, r.meshAddresses()) {
		return
	}
	r.mesh.Store(&addresses)
	_ = r.bind() // Unavailable has the error
}

func addressOf(local map[string]string, key string) string {
	return config.CanonicalAddress(local[key], config.DefaultPort)
}

// Run retries unavailable addresses and follows changes in DNS, until ctx ends.
func (r *Reconciler) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { r.retryBinding(ctx) })
	for wait.Sleep(ctx, resolveInterval) {
		r.Resolve(ctx)
	}
}

// Reconcile makes the listeners match the saved configuration. It binds the available addresses, and Run retries the
// others: an interface may appear after the daemon has started, and a missing client network must not keep a voter out
// of its cluster.
func (r *Reconciler) Reconcile() {
	r.lookUp(context.Background(), addressOf(r.config(), config.ClusterAddress))
	if err := r.bind(); err != nil && !errors.Is(err, api.ShuttingDown) {
		r.log.Warn("cannot listen on all addresses; retrying", "err", err)
	}
}

// Unavailable returns the errors of the configured addresses that are not bound; nil if there are none.
func (r *Reconciler) Unavailable() []error {
	return append(r.HTTPS.Unavailable(), r.Metrics.Unavailable()...)
}

// Apply makes the listeners match a configuration that is not saved yet. On failure they stay as they were. An unchanged
// address for clients or metrics may be unavailable, so that it does not prevent the change of another.
func (r *Reconciler) Apply(local map[string]string) error {
	saved := r.config()
	r.lookUp(context.Background(), addressOf(local, config.ClusterAddress))
	https := r.httpsAddresses(local)
	err := r.HTTPS.follow(func() []string { return https }, func(address string) bool {
		if slices.Contains(r.meshAddresses(), address) {
			return false
		}
		return address != addressOf(saved, config.CoreAddress) || config.Covers(address, addressOf(local, config.ClusterAddress))
	})
	if err != nil {
		return err
	}
	metrics := []string{metricsAddress(local)}
	err = r.Metrics.follow(func() []string { return metrics }, func(address string) bool { return address != metricsAddress(saved) })
	if err != nil {
		r.Reconcile()
	}
	return err
}

// Hold makes this server reachable for other members at an additional address; see Listeners.Hold.
func (r *Reconciler) Hold(address string) (release func(), err error) {
	local := r.config()
	r.lookUp(context.Background(), address)
	address = r.reachableAt(address, local)
	if current := addressOf(local, config.ClusterAddress); r.reachableAt(current, local) != current && !config.ListensOnAll(local, address) {
		// The wildcard listener of the current address covers any address, but it is closed when the member has moved.
		ln, err := r.HTTPS.cfg.Listen(networkOf(address), net.JoinHostPort(Host(address), "0"))
		if err != nil {
			return nil, listenError(address, err)
		}
		ln.Close()
	}
	return r.HTTPS.Hold(address)
}

// Resolve rebinds the listeners whose configured host name resolves to another IP address than they are bound to.
func (r *Reconciler) Resolve(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	changed := r.lookUp(ctx, addressOf(r.config(), config.ClusterAddress))
	moved := append(r.HTTPS.Moved(ctx, r.lookup), r.Metrics.Moved(ctx, r.lookup)...)
	if !changed && len(moved) == 0 {
		return
	}
	r.HTTPS.Drop(moved)
	r.Metrics.Drop(moved)
	if err := r.bind(); err != nil {
		r.log.Warn("cannot listen on the new IP address of a host name; retrying", "names", moved, "err", err)
		return
	}
	r.log.Info("listening on the new IP address of a host name", "names", moved)
}

// Close stops all listeners; see Listeners.Close.
func (r *Reconciler) Close(ctx context.Context) {
	r.HTTPS.Close(ctx)
	r.Metrics.Close(ctx)
}

// bind binds the available addresses, and schedules another attempt if any is unavailable.
func (r *Reconciler) bind() error {
	optional := func(string) bool { return false }
	err := errors.Join(
		r.HTTPS.follow(func() []string { return r.httpsAddresses(r.config()) }, optional),
		r.Metrics.follow(func() []string { return []string{metricsAddress(r.config())} }, optional),
		errors.Join(r.Unavailable()...),
	)
	if err != nil {
		r.retry.Notify()
	}
	return err
}

func (r *Reconciler) retryBinding(ctx context.Context) {
	for {
		select {
		case <-r.retry:
		case <-ctx.Done():
			return
		}
		if !wait.Sleep(ctx, retryInterval) {
			return
		}
		if r.bind() == nil {
			r.log.Info("listening on all addresses")
		}
	}
}

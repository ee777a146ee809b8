package listen

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"incusd/internal/config"
	"incusd/internal/wait"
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
	lookup LookupFunc
	log    *slog.Logger
	retry  chan struct{} // wakes retryBinding
}

// NewReconciler returns a Reconciler for the local configuration that localConfig returns.
func NewReconciler(localConfig func() map[string]string, lookup LookupFunc, log *slog.Logger) *Reconciler {
	return &Reconciler{config: localConfig, lookup: lookup, log: log, retry: make(chan struct{}, 1)}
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

// Start binds the configured addresses. A member whose addresses are not all available binds the others, and Run keeps
// retrying: a missing client network must not keep a voter out of its cluster. A standalone server only logs the error.
func (r *Reconciler) Start(member bool) {
	switch err := r.bind(); {
	case err == nil:
	case member:
		r.log.Warn("cannot listen on all addresses; retrying", "err", err)
		r.bindPartially()
	default:
		r.log.Error("the server is not available on the network", "err", err)
	}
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

// Reconcile makes the listeners match the saved configuration. It logs a failure.
func (r *Reconciler) Reconcile() {
	if err := r.bind(); err != nil {
		r.log.Error("cannot listen on the configured addresses", "err", err)
	}
}

// Apply makes the listeners match a configuration that is not saved yet. On failure they stay as they were.
func (r *Reconciler) Apply(local map[string]string) error {
	if err := r.HTTPS.Set(Addresses(local)...); err != nil {
		return err
	}
	if err := r.Metrics.Set(metricsAddress(local)); err != nil {
		r.Reconcile()
		return err
	}
	return nil
}

// Hold listens on an additional HTTPS address; see Listeners.Hold.
func (r *Reconciler) Hold(address string) (release func(), err error) { return r.HTTPS.Hold(address) }

// Resolve rebinds the listeners whose configured host name resolves to another IP address than they are bound to.
func (r *Reconciler) Resolve(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	moved := append(r.HTTPS.Moved(ctx, r.lookup), r.Metrics.Moved(ctx, r.lookup)...)
	if len(moved) == 0 {
		return
	}
	r.HTTPS.Drop(moved)
	r.Metrics.Drop(moved)
	if err := r.bind(); err != nil {
		r.log.Warn("cannot listen on the new IP address of a host name; retrying", "names", moved, "err", err)
		r.bindPartially()
		return
	}
	r.log.Info("listening on the new IP address of a host name", "names", moved)
}

// Close stops all listeners; see Listeners.Close.
func (r *Reconciler) Close(ctx context.Context) {
	r.HTTPS.Close(ctx)
	r.Metrics.Close(ctx)
}

func (r *Reconciler) bind() error {
	return errors.Join(
		r.HTTPS.Follow(func() []string { return Addresses(r.config()) }),
		r.Metrics.Follow(func() []string { return []string{metricsAddress(r.config())} }),
	)
}

// bindPartially binds the available HTTPS addresses, and schedules another attempt at all addresses.
func (r *Reconciler) bindPartially() {
	var bound []string
	for _, a := range Addresses(r.config()) {
		if err := r.HTTPS.Set(append(bound, a)...); err == nil {
			bound = append(bound, a)
		}
	}
	select {
	case r.retry <- struct{}{}:
	default:
	}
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
		if err := r.bind(); err != nil {
			r.bindPartially()
		} else {
			r.log.Info("listening on all addresses")
		}
	}
}

package webhook

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config"
	"incusd/internal/controller"
	"incusd/internal/controller/warnings"
	"incusd/internal/state"
)

// warningInterval is the time between two comparisons of the warnings, and bounds each.
const warningInterval = 10 * time.Second

// Config has the dependencies of Sender.Run.
type Config struct {
	controller.Env
	Dial Dialer
}

// A Dialer connects to a receiver or its proxy.
type Dialer = func(ctx context.Context, network, address string) (net.Conn, error)

// A Sender has the webhooks of this member. The zero value has none until Run is called. Its other methods neither block nor log,
// so a log handler may call them.
type Sender struct {
	targets atomic.Pointer[[]*target]
}

func (s *Sender) current() []*target {
	if targets := s.targets.Load(); targets != nil {
		return *targets
	}
	return nil
}

// Wants reports whether a webhook is configured for a type of events.
func (s *Sender) Wants(kind string) bool {
	return slices.ContainsFunc(s.current(), func(t *target) bool { return slices.Contains(t.hook.Load().Types, kind) })
}

// OfferLifecycle queues a lifecycle event for the webhooks that select it. project is empty for an event that is in none.
func (s *Sender) OfferLifecycle(e api.Event, action, project string) {
	for _, t := range s.current() {
		if selectsLifecycle(t.hook.Load(), action, project) {
			t.enqueue(e)
		}
	}
}

// OfferLog queues a log message for the webhooks that select it.
func (s *Sender) OfferLog(e api.Event, level string) {
	for _, t := range s.current() {
		if selectsLog(t.hook.Load(), level) {
			t.enqueue(e)
		}
	}
}

// Counts are the numbers of a webhook's events on this member, since the daemon has started or the webhook was created.
type Counts struct {
	Name               string
	Delivered, Dropped uint64
	Queued             int
}

// Counts returns the counts of all webhooks.
func (s *Sender) Counts() []Counts {
	return collect.Map(s.current(), func(t *target) Counts {
		t.mu.Lock()
		defer t.mu.Unlock()
		return Counts{Name: t.hook.Load().Name, Delivered: t.delivered, Dropped: t.dropped, Queued: len(t.queue)}
	})
}

// Run follows the keys logging.*, delivers the events and maintains the warnings, until ctx ends.
func (s *Sender) Run(ctx context.Context, cfg Config) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { s.runWarnings(ctx, cfg.Env) })
	var applied map[string]string
	controller.Loop{Watch: controller.Settings}.Run(ctx, cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		values := pass.View.ConfigFrom(config.LoggingPrefix)
		if !maps.Equal(values, applied) {
			applied = values
			s.configure(ctx, cfg, &tasks, config.Webhooks(values))
		}
		return nil
	})
}

// configure replaces the webhooks. One that stays keeps its queue, so that its events reach a corrected address.
func (s *Sender) configure(ctx context.Context, cfg Config, tasks *sync.WaitGroup, hooks []config.Webhook) {
	previous := map[string]*target{}
	for _, t := range s.current() {
		previous[t.hook.Load().Name] = t
	}
	var targets []*target
	for _, hook := range hooks {
		t, exists := previous[hook.Name]
		delete(previous, hook.Name)
		if exists {
			t.hook.Store(&hook)
		} else {
			ctx, cancel := context.WithCancel(ctx)
			t = &target{cfg: cfg, stop: cancel, queue: make(chan api.Event, QueueLength)}
			t.hook.Store(&hook)
			tasks.Go(func() { t.run(ctx) })
		}
		targets = append(targets, t)
	}
	s.targets.Store(&targets)
	for _, t := range previous {
		t.stop()
	}
}

// runWarnings keeps a warning open for each webhook that loses events on this member.
func (s *Sender) runWarnings(ctx context.Context, env controller.Env) {
	loop := controller.Loop{Interval: warningInterval, Failure: "cannot record the warnings about webhooks; retrying"}
	loop.Run(ctx, env, func(ctx context.Context, _ *controller.Pass) error {
		observed := warnings.Observed{Type: state.WarnWebhook, Member: env.Store.ID()}
		for _, t := range s.current() {
			if cause := t.problem(); cause != "" {
				name := t.hook.Load().Name
				message := fmt.Sprintf("Events for the logging target %q were dropped: %s", name, cause)
				observed.Add(state.Problem{Entity: name, Severity: api.WarningModerate, Message: message})
			}
		}
		ctx, cancel := context.WithTimeout(ctx, warningInterval)
		defer cancel()
		return warnings.Sync(ctx, env, env.Store.Local().View, observed)
	})
}

package operations

import (
	"context"
	"maps"
	"slices"
	"strings"

	"incusd/internal/base/collect"
)

// Work is something in progress that ends by itself, and that a stop of the daemon would cut short, such as a backup or a copy.
// Each operation of RunIn is work. Sessions, replication rounds, state changes and the operations of Run are not.
type Work struct {
	Description string
	// Scheduled says that the daemon has begun the work by itself, and repeats it after an interruption.
	Scheduled bool
}

// A Scope selects work.
type Scope int

// The scopes, each of which includes the one before it.
const (
	NoWork Scope = iota
	ScheduledWork
	AllWork
)

// Covers reports whether w is in the scope.
func (s Scope) Covers(w Work) bool { return s == AllWork || s == ScheduledWork && w.Scheduled }

// tracked is an entry of Registry.work.
type tracked struct {
	Work
	cancel context.CancelCauseFunc
}

// Track registers work until end is called. Interrupt cancels the returned context. Track registers nothing if r is nil.
func (r *Registry) Track(ctx context.Context, w Work) (_ context.Context, end func()) {
	if r == nil {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	entry := &tracked{w, cancel}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.scope.Covers(w) {
		cancel(r.interruption)
	}
	r.work = append(r.work, entry)
	return ctx, func() {
		cancel(nil)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.work = slices.DeleteFunc(r.work, func(other *tracked) bool { return other == entry })
	}
}

// Work returns the work in progress, oldest first.
func (r *Registry) Work() []Work {
	r.mu.Lock()
	defer r.mu.Unlock()
	return collect.Map(r.work, func(entry *tracked) Work { return entry.Work })
}

// Interrupt cancels the work in a scope with a cause, and also new work until EndInterruption is called. It does not wait.
func (r *Registry) Interrupt(scope Scope, cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.scope, r.interruption = scope, cause
	for _, entry := range r.work {
		if scope.Covers(entry.Work) {
			entry.cancel(cause)
		}
	}
}

// EndInterruption admits new work again.
func (r *Registry) EndInterruption() { r.Interrupt(NoWork, nil) }

// Describe returns the description of an operation with its first resource, such as "Migrating instance (instances/web)".
func (o *Op) Describe() string {
	resources := o.API().Resources
	for _, kind := range slices.Sorted(maps.Keys(resources)) {
		if urls := resources[kind]; len(urls) > 0 {
			return o.description + " (" + strings.TrimPrefix(urls[0], "/1.0/") + ")"
		}
	}
	return o.description
}

// Package operations runs work that outlives the request that asked for it.
//
// Each operation runs on this member, in a goroutine of its own. Clients see it while it runs and for five seconds
// after that; a wait finds its result for longer. The registry is in memory, so operations end with the daemon. Clients see
// join tokens as operations, too, but tokens are replicated state and are not kept here.
//
// The package knows nothing of HTTP, nor of what an operation does.
package operations

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/collect"
)

const (
	// retention is how long clients can still read an operation after it has ended. The protocol's clients rely on that.
	retention = 5 * time.Second
	// resultRetention is how long a wait still gets the result, for a client that has missed the last event or was held up.
	resultRetention = 5 * time.Minute
	// maxResultBytes bounds the results that are kept beyond retention, as JSON. A result that does not fit is not kept.
	maxResultBytes = 8 << 20
)

// A Registry holds the operations of this member.
type Registry struct {
	location func() string
	publish  func(project string, op api.Operation)
	clock    func() time.Time

	ctx     context.Context // the context of all operations; ends when Shutdown has waited long enough
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu         sync.Mutex
	closed     bool
	operations map[string]*Op
	runningIn  map[string]int // by project
	// results has the operations whose retention is over, and resultBytes is their size.
	results     map[string]*Op
	resultBytes int
	// work is in the order of Track. interruption is the cause of Interrupt, or nil, and scope is the work that it ends.
	work         []*tracked
	interruption error
	scope        Scope
}

// New returns an empty registry. location names this member. publish is called at each change of an operation, in
// order, with the operation's project. It must neither block nor call the registry.
func New(location func() string, publish func(project string, op api.Operation), clock func() time.Time) *Registry {
	ctx, cancel := context.WithCancel(context.Background())
	return &Registry{
		location: location, publish: publish, clock: clock,
		ctx: ctx, cancel: cancel,
		operations: make(map[string]*Op), results: make(map[string]*Op), runningIn: make(map[string]int),
	}
}

// An Op is one operation. Its methods may be called from any goroutine.
type Op struct {
	registry    *Registry
	id          string
	project     string // empty if it belongs to the cluster
	description string
	action      string // see RunStateChange
	resources   map[string][]string
	class       string
	mayCancel   bool
	isWork      bool // see Work
	created     time.Time
	cancel      context.CancelFunc
	done        chan struct{} // closed when the operation has ended

	mu       sync.Mutex
	updated  time.Time
	status   api.StatusCode
	metadata map[string]any
	// notices has the lines of Notify, by key.
	notices map[string][]string
	err     error
	// requestor is empty unless SetRequestor was called.
	requestor string
	// outcome is set when the work is over. atEnd is called then, before clients learn of it.
	outcome *error
	atEnd   func(error)
}

// Run starts an operation at once and returns it. The context of run ends when the operation is cancelled, or when
// the daemon stops and has waited long enough. run must then return. Run fails with api.ShuttingDown after Shutdown
// was called.
func (r *Registry) Run(description string, resources map[string][]string, mayCancel bool, run func(ctx context.Context, op *Op) error) (*Op, error) {
	return r.RunSession("", description, resources, mayCancel, run)
}

// RunIn is Run for an operation on what is in a project. Clients that may use the project can see it. It counts as Work,
// and is refused during an interruption.
func (r *Registry) RunIn(project, description string, resources map[string][]string, mayCancel bool, run func(ctx context.Context, op *Op) error) (*Op, error) {
	op := &Op{class: api.OperationClassTask, project: project, description: description, resources: resources, mayCancel: mayCancel}
	op.isWork = true
	return r.start(op, run)
}

// RunSession is RunIn for an operation that is no Work, such as a command that may never exit.
func (r *Registry) RunSession(project, description string, resources map[string][]string, mayCancel bool,
	run func(ctx context.Context, op *Op) error) (*Op, error) {
	op := &Op{class: api.OperationClassTask, project: project, description: description, resources: resources, mayCancel: mayCancel}
	return r.start(op, run)
}

// stateChanges has the descriptions of the operations that change the state of instances, by action.
var stateChanges = map[string]string{
	"start": "Starting instance", "stop": "Stopping instance", "restart": "Restarting instance",
	"freeze": "Freezing instance", "unfreeze": "Unfreezing instance",
}

// RunStateChange is RunIn for an action of api.InstanceStatePut, which the operation shows.
func (r *Registry) RunStateChange(project, action string, resources map[string][]string, mayCancel bool,
	run func(ctx context.Context, op *Op) error) (*Op, error) {
	op := &Op{class: api.OperationClassTask, project: project, action: action, resources: resources, mayCancel: mayCancel}
	op.description = stateChanges[action]
	return r.start(op, run)
}

// RunConnected is RunIn for an operation to whose streams clients connect. metadata says how. The operation can be
// cancelled, and Shutdown does that at once: nobody waits for the end of a conversation.
func (r *Registry) RunConnected(project, description string, resources map[string][]string, metadata map[string]any, run func(ctx context.Context, op *Op) error) (*Op, error) {
	return r.start(&Op{class: api.OperationClassWebsocket, project: project, description: description, resources: resources, mayCancel: true, metadata: metadata}, run)
}

// RunToken returns an operation that only shows metadata, which has a secret. It has ended already.
func (r *Registry) RunToken(project, description string, resources map[string][]string, metadata map[string]any) (*Op, error) {
	op := &Op{class: api.OperationClassToken, project: project, description: description, resources: resources, metadata: metadata}
	return r.start(op, func(context.Context, *Op) error { return nil })
}

func (r *Registry) start(op *Op, run func(ctx context.Context, op *Op) error) (*Op, error) {
	ctx, cancel := context.WithCancel(context.WithValue(r.ctx, contextKey{}, op))
	now := r.clock().UTC()
	op.registry = r
	op.id = uuid.NewString()
	op.created = now
	op.updated = now
	op.status, op.cancel, op.done = api.Running, cancel, make(chan struct{})
	if err := r.add(op); err != nil {
		cancel()
		return nil, err
	}
	untrack := func() {}
	if op.isWork {
		ctx, untrack = r.Track(ctx, Work{Description: op.Describe()})
	}
	r.publish(op.project, op.API())
	go func() {
		defer r.running.Done()
		defer cancel()
		err := op.explainCancellation(ctx, run(ctx, op))
		untrack()
		r.countEnded(op)
		op.finish(err)
		op.end(err)
		time.AfterFunc(retention, func() { r.unlist(op) })
	}()
	return op, nil
}

// add registers op and counts it as running.
func (r *Registry) add(op *Op) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return api.Errorf(api.ShuttingDown, "Incus is shutting down")
	}
	if op.isWork && r.scope.Covers(Work{}) {
		return r.interruption
	}
	r.operations[op.id] = op
	r.runningIn[op.project]++
	r.running.Add(1)
	return nil
}

// unlist ends the retention of op, and keeps its result. The secret in a token's operation is not kept.
func (r *Registry) unlist(op *Op) {
	encoded, err := json.Marshal(op.API())
	size := len(encoded)
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.operations, op.id)
	if err != nil || op.class == api.OperationClassToken || r.resultBytes+size > maxResultBytes {
		return
	}
	r.results[op.id] = op
	r.resultBytes += size
	time.AfterFunc(resultRetention-retention, func() { r.forget(op, size) })
}

func (r *Registry) forget(op *Op, size int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.results, op.id)
	r.resultBytes -= size
}

// List returns the operations that run or have just ended, oldest first.
func (r *Registry) List() []*Op {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedFunc(maps.Values(r.operations), func(a, b *Op) int {
		return cmp.Or(a.created.Compare(b.created), strings.Compare(a.id, b.id))
	})
}

// MaxPerProject is the number of running operations of a project on this member at which restricted clients can start no more.
const MaxPerProject = 1000

// CheckRoom fails with api.TooMany if a project has MaxPerProject running operations.
func (r *Registry) CheckRoom(project string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.runningIn[project] < MaxPerProject {
		return nil
	}
	return api.Errorf(api.TooMany, "Project %q has %d running operations on this member, which is the limit", project, MaxPerProject).
		WithHint("wait for them, or cancel some; see incus operation list")
}

// countEnded reverts the count of add.
func (r *Registry) countEnded(op *Op) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.runningIn[op.project]--
}

// Len returns how many operations List would return.
func (r *Registry) Len() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.operations)
}

// Get returns the operation with that ID, if there is one.
func (r *Registry) Get(id string) (*Op, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	op, ok := r.operations[id]
	return op, ok
}

// GetOrResult is Get that also finds an operation which has ended within resultRetention.
func (r *Registry) GetOrResult(id string) (*Op, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	op := cmp.Or(r.operations[id], r.results[id])
	return op, op != nil
}

// Shutdown refuses new operations and waits for the running ones. If ctx ends first, it cancels all of them, waits
// until they have returned, and fails.
func (r *Registry) Shutdown(ctx context.Context) error {
	r.mu.Lock()
	r.closed = true
	for _, op := range r.operations {
		if op.class == api.OperationClassWebsocket {
			op.cancel()
		}
	}
	r.mu.Unlock()

	ended := make(chan struct{})
	go func() {
		r.running.Wait()
		close(ended)
	}()
	select {
	case <-ended:
		r.cancel()
		return nil
	case <-ctx.Done():
		r.cancel()
		<-ended
		return fmt.Errorf("operations were cancelled: %w", ctx.Err())
	}
}

// ID is the operation's UUID.
func (o *Op) ID() string { return o.id }

// Project is the project that the operation is about; empty if it belongs to the cluster.
func (o *Op) Project() string { return o.project }

// SetRequestor records the identity of the client that has started the operation, which may cancel it.
func (o *Op) SetRequestor(identity string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.requestor = identity
}

// Requestor returns the argument of SetRequestor, or "".
func (o *Op) Requestor() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.requestor
}

// Done is closed when the operation has ended.
func (o *Op) Done() <-chan struct{} { return o.done }

// Wait blocks until the operation has ended, and returns its error. If ctx ends first, it returns that error.
func (o *Op) Wait(ctx context.Context) error {
	select {
	case <-o.done:
		o.mu.Lock()
		defer o.mu.Unlock()
		return o.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// API returns the operation as clients see it.
func (o *Op) API() api.Operation {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.snapshot()
}

// SetMetadata replaces the operation's metadata. The caller must not change the map afterwards. After the operation
// has ended, SetMetadata does nothing.
func (o *Op) SetMetadata(metadata map[string]any) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.status.IsFinal() {
		return
	}
	o.metadata = metadata
	o.changed()
}

// SetResource replaces the URLs of one kind of resource.
func (o *Op) SetResource(kind string, urls ...string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.status.IsFinal() && !slices.Equal(o.resources[kind], urls) {
		o.resources[kind] = urls
		o.changed()
	}
}

// Cancel asks the operation to stop; it does not wait for that. It fails for an operation that has ended or cannot be
// cancelled.
func (o *Op) Cancel() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case o.status != api.Running:
		return api.Errorf(api.BadRequest, "Only running operations can be cancelled")
	case !o.mayCancel:
		return api.Errorf(api.BadRequest, "This operation can't be cancelled")
	}
	o.status = api.Cancelling
	o.changed()
	o.cancel()
	return nil
}

// AtEnd has f called with the operation's error when its work is over; at once if it is over already. The operation
// ends only when f has returned. An operation has one such function.
func (o *Op) AtEnd(f func(error)) {
	o.mu.Lock()
	outcome := o.outcome
	if outcome == nil {
		o.atEnd = f
	}
	o.mu.Unlock()
	if outcome != nil {
		f(*outcome)
	}
}

func (o *Op) finish(err error) {
	o.mu.Lock()
	o.outcome = &err
	f := o.atEnd
	o.atEnd = nil // the result must not keep the request alive
	o.mu.Unlock()
	if f != nil {
		f(err)
	}
}

// end records how the operation ended. If it was cancelled but has finished its work all the same, it has succeeded.
func (o *Op) end(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case err == nil:
		o.status = api.Success
	case o.status == api.Cancelling && errors.Is(err, context.Canceled):
		o.status = api.Cancelled
	default:
		o.status = api.Failure
	}
	if err != nil {
		o.err = err
		o.metadata = withReason(o.metadata, err)
	}
	o.changed()
	close(o.done)
}

// withReason adds to metadata what the envelope of a refusal has: the reason code, the next step, and all problems if
// there are several. The protocol itself has only a text for a failed operation.
func withReason(metadata map[string]any, err error) map[string]any {
	refusal := api.AsError(err)
	out := maps.Clone(metadata)
	collect.Put(&out, "reason", any(string(refusal.Reason)))
	if refusal.Detail != "" {
		out["detail"] = string(refusal.Detail)
	}
	if hint := refusal.NextStep(); hint != "" {
		out["hint"] = hint
	}
	var several interface{ Problems() []api.Error }
	if errors.As(err, &several) {
		out["problems"] = several.Problems()
	}
	return out
}

// changed notes the time and publishes the new state. The caller must hold o.mu, which keeps the events of one
// operation in order.
func (o *Op) changed() {
	o.updated = o.registry.clock().UTC()
	o.registry.publish(o.project, o.snapshot())
}

// snapshot returns the operation as it is on the wire. The caller must hold o.mu. Maps are never null. But a kind of
// resource without URLs is null, as in the protocol.
func (o *Op) snapshot() api.Operation {
	resources := collect.MapValues(o.resources, slices.Clone[[]string])
	metadata := make(map[string]any, len(o.metadata))
	maps.Copy(metadata, o.metadata)
	o.addNotices(metadata)
	var text string
	if o.err != nil {
		text = o.err.Error()
	}
	return api.Operation{
		ID: o.id, Class: o.class, Description: o.description, Action: o.action,
		CreatedAt: o.created, UpdatedAt: o.updated, Status: o.status.String(), StatusCode: o.status,
		Resources: resources, Metadata: metadata, MayCancel: o.mayCancel, Err: text, Location: o.registry.location(),
	}
}

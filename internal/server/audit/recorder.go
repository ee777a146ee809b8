package audit

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

const (
	// maxWaiting bounds the entries that wait for the cluster. Each has less than 15 KiB, and mostly some hundred bytes.
	maxWaiting = 1000
	// batchSize is how many entries one command has. So many fit into it even if all their letters must be escaped.
	batchSize = 40
	// proposeTime limits one attempt to write, and retryPause is the time until the next.
	proposeTime = 5 * time.Second
	retryPause  = time.Second
	// writeTimeout bounds how long a caller waits for the audit log. Usually it takes a millisecond or two.
	writeTimeout = 250 * time.Millisecond
)

// A Recorder has the requests of this member until the audit log has their results. Its methods may be called from any
// goroutine.
type Recorder struct {
	env  controller.Env
	wake controller.Signal
	disk Disk // set by Recover

	mu      sync.Mutex
	open    map[string]*Request // by ID
	waiting []waiting           // the oldest first
	// stuck is true from when writing has failed, or has taken too long, until it works. Nobody waits for it meanwhile.
	stuck bool
}

type waiting struct {
	entry   api.AuditEntry
	written chan struct{}
	// stored says that the entry is on disk too.
	stored bool
}

// New returns a recorder, which writes to the store while Run runs.
func New(env controller.Env) *Recorder {
	return &Recorder{env: env, wake: controller.NewSignal(), open: make(map[string]*Request)}
}

// Attach gives a command the entry of the request for which it is proposed, if there is one.
func (r *Recorder) Attach(cmd *state.Command) {
	if cmd.Requestor == nil {
		return
	}
	view := r.env.Store.Local()
	r.mu.Lock()
	defer r.mu.Unlock()
	if request, ok := r.open[cmd.Requestor.AuditID]; ok {
		cmd.Audit = new(view.FitAudit(request.entry))
	}
}

// write sees to it that the log gets an entry. If the log knows nothing of the request yet, write blocks as Flush does.
func (r *Recorder) write(e api.AuditEntry) {
	isThere, isNews := r.env.Store.Local().Audited(&e)
	if !isNews {
		return
	}
	e.Time = r.env.Now().UTC()
	if r.enqueue(e, false) == nil {
		r.giveUp(e)
	} else if !isThere {
		r.Flush()
	}
}

// enqueue returns nil if there is no room. Restricted clients leave half of it to the others.
func (r *Recorder) enqueue(e api.AuditEntry, stored bool) (written <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.waiting) >= maxWaiting || e.Restricted && len(r.waiting) >= maxWaiting/2 {
		return nil
	}
	w := waiting{e, make(chan struct{}), stored}
	r.waiting = append(r.waiting, w)
	r.wake.Notify()
	return w.written
}

func (r *Recorder) giveUp(e api.AuditEntry) {
	r.env.Log.Warn("a request is missing in the audit log: its entry could not be committed", "at", e.Time, "user", e.User,
		"address", e.Address, "action", e.Action, "object", e.Object, "project", e.Project, "keys", e.Keys, "result", e.Result)
}

// Flush blocks until the entries that wait are in the log, for a moment at most, and not at all while the cluster is
// known to take none.
func (r *Recorder) Flush() {
	r.mu.Lock()
	all, stuck := r.waiting, r.stuck
	r.mu.Unlock()
	if len(all) == 0 || stuck || r.env.Store.Local().Leader == "" {
		return
	}
	select {
	case <-all[len(all)-1].written:
	case <-time.After(writeTimeout):
		r.mu.Lock()
		r.stuck = len(r.waiting) > 0
		r.mu.Unlock()
	}
}

// Run writes the entries that wait, until ctx ends.
func (r *Recorder) Run(ctx context.Context) {
	controller.Loop{Wake: r.wake}.Run(ctx, r.env, func(ctx context.Context, pass *controller.Pass) error {
		batch := r.oldest(batchSize)
		if len(batch) == 0 {
			return nil
		}
		view := r.env.Store.Local()
		if r.propose(ctx, collect.Map(batch, func(w waiting) api.AuditEntry { return view.FitAudit(w.entry) })) {
			r.forget(batch)
		} else {
			pass.Pause(retryPause)
		}
		pass.RepeatIn(0)
		return nil
	})
	for _, w := range r.oldest(maxWaiting) {
		if !w.stored {
			r.giveUp(w.entry)
		}
	}
}

// oldest returns up to n of the entries that wait.
func (r *Recorder) oldest(n int) []waiting {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.waiting[:min(n, len(r.waiting))])
}

// propose writes the oldest entries, and reports whether that has worked. The command needs no request ID, since it is
// harmless when repeated.
func (r *Recorder) propose(ctx context.Context, batch []api.AuditEntry) bool {
	ctx, cancel := context.WithTimeout(ctx, proposeTime)
	defer cancel()
	cmd, err := state.NewCommand(state.KindAuditRecord, "", r.env.Now(), nil, state.AuditRecord{Entries: batch})
	if err == nil {
		_, err = r.env.Store.Propose(ctx, cmd)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stuck = err != nil && !errors.Is(err, raftstore.ErrNotApplied)
	if r.stuck {
		r.env.Log.Debug("audit entries are pending", "entries", len(r.waiting), "err", err)
		return false
	}
	for _, w := range r.waiting[:len(batch)] {
		close(w.written)
	}
	r.waiting = slices.Clone(r.waiting[len(batch):])
	return true
}

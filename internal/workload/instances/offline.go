package instances

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// A runner is offline while the store cannot serve it: without a quorum, on a fenced or removed server, or when proposals
// fail. It then works from the local view and records the power state in the journal; see writeBack for the return.
// A member that is merely behind the cluster is not offline: its runners wait.

const (
	// proposalTimeout is how long the commit of a proposal may take that the journal can replace.
	proposalTimeout = 5 * time.Second
	// quorumPollInterval is the delay between reads while there is no quorum.
	quorumPollInterval = 500 * time.Millisecond
	// maxLocalEvents is how many events a local record keeps.
	maxLocalEvents = 64
)

// mayStartOffline reports whether an instance may be started from a row that could be stale. It may not if the cluster
// could be giving it another owner or another root volume, or doing something that this build does not know.
func mayStartOffline(i *state.Instance) bool {
	pending := i.Operation()
	return i.Phase == state.InstanceCreated && (pending.Kind == "" || pending.Kind == state.OperationRebuild && pending.Final)
}

// mayHaveLeft reports whether a move may have taken an instance from this member although a stale row does not show it.
func (h *host) mayHaveLeft(id string) bool { return h.cfg.Departures.MayHaveLeft(id) }

// checkMayStart refuses a start that needs the store while the runner is offline.
func (r *runner) checkMayStart(i *state.Instance) error {
	if !r.offline {
		return nil
	}
	if excluded := r.cfg.Store.Excluded(); excluded != nil && excluded.Reason == api.MemberCopied { // the original runs it
		return excluded
	}
	if r.outdated != nil && !r.op.unleased {
		return r.outdated
	}
	if r.mayBePromoted() && !r.op.unleased {
		return errMayBePromoted(i)
	}
	if !mayStartOffline(i) || r.mayHaveLeft(i.ID) {
		return api.Errorf(api.NoQuorum, "No quorum: instance %q has an operation pending, and cannot start until the cluster confirms its state", i.Name)
	}
	return nil
}

// isLocal reports whether a request needs no confirmation of its permissions: it is the daemon's own, or comes from this
// host's unix socket.
func isLocal(by *api.EventRequestor) bool {
	return by == nil || by.Protocol == "unix" && by.Standing.Via == ""
}

// isStoreFailure reports whether a proposal has failed without being refused. It may still commit.
func isStoreFailure(err error) bool {
	if err == nil || errors.Is(err, context.Canceled) {
		return false
	}
	return errors.Is(err, api.MemberRemoved) || errors.Is(err, api.MemberCopied) || api.AsError(err).Status() >= http.StatusInternalServerError
}

// readOrOffline reads the state to act on, and sets r.outdated.
func (r *runner) readOrOffline(ctx context.Context) (*raftstore.View, error) {
	view, err := r.cfg.Store.ReadOrOffline(ctx)
	r.outdated = nil
	if err == nil && view.Stale != nil {
		r.outdated = view.Stale.Outdated
	}
	return view, err
}

// proposeBounded proposes a command that the journal can replace. It gives up if the commit takes longer than proposalTimeout,
// but then waits for a member that is behind to apply the command.
func (h *host) proposeBounded(ctx context.Context, cmd state.Command) error {
	bounded, cancel := context.WithTimeout(ctx, proposalTimeout)
	defer cancel()
	_, err := h.cfg.Store.Propose(bounded, cmd)
	if errors.Is(err, raftstore.ErrNotApplied) {
		if view, behind := h.cfg.Store.ReadOrOffline(ctx); behind == nil && view.Stale == nil {
			return nil
		}
	}
	return err
}

// proposePower is proposeBounded for a new change of a power state.
func (h *host) proposePower(ctx context.Context, body state.InstancePower, by *api.EventRequestor) error {
	cmd, err := state.NewCommand(state.KindInstancePower, uuid.NewString(), h.cfg.Now().UTC(), by, body)
	if err != nil {
		return err
	}
	return h.proposeBounded(ctx, cmd)
}

// load returns the runner's instance for a change of its power state. For a local requestor it falls back to the local
// replica, and sets r.offline.
func (r *runner) load(ctx context.Context, by *api.EventRequestor) (*state.View, *state.Instance, error) {
	if !isLocal(by) {
		return r.loadLinearizably(ctx)
	}
	view, err := r.readOrOffline(ctx)
	if err != nil {
		return nil, nil, err
	}
	r.offline = view.Stale != nil
	if !r.offline && r.journal.get(r.id) != nil {
		if err := r.writeBack(ctx, view.View); isStoreFailure(err) {
			r.offline = true
		} else {
			return r.loadLinearizably(ctx)
		}
	}
	i := r.localRow(view.View, r.id)
	return view.View, i, r.checkOwned(view.View, i)
}

// loadLinearizably returns the runner's instance from the store, after its local record has been written back.
func (r *runner) loadLinearizably(ctx context.Context) (*state.View, *state.Instance, error) {
	r.offline, r.outdated = false, nil
	if r.journal.get(r.id) != nil {
		view, err := r.cfg.Store.Read(ctx)
		if err == nil {
			err = r.writeBack(ctx, view.View)
		}
		if err != nil {
			return nil, nil, err
		}
	}
	return r.findOwned(ctx, r.id)
}

// A powerChange is a change of an instance's power state, with the fields of state.InstancePower.
type powerChange struct {
	running        bool
	event, failure string
	config         map[string]string
	by             *api.EventRequestor
	// intent says that the container is started only if the change is durable. Other changes have happened already.
	intent bool
	// thenDelete says that the instance is to be deleted next.
	thenDelete bool
}

// recordPower records a change in the store or, if that fails, in the journal. r.offline then says which.
func (r *runner) recordPower(ctx context.Context, i *state.Instance, c powerChange) error {
	body := state.InstancePower{ID: i.ID, Generation: i.Generation, Running: c.running, Event: c.event, Failure: c.failure, Config: c.config}
	if c.intent && !isLocal(c.by) { // only the store can authorize it
		return r.cfg.Propose(ctx, state.KindInstancePower, body, c.by)
	}
	if !r.offline {
		err := r.proposePower(ctx, body, c.by)
		if !isStoreFailure(err) || r.ctx.Err() != nil {
			return err
		}
		if c.intent && errors.Is(err, raftstore.ErrNotApplied) { // the reconciler starts it when this member has caught up
			return err
		}
		r.offline = true
	}
	if c.intent {
		if err := r.checkMayStart(i); err != nil {
			return err
		}
	}
	return r.recordLocally(i, c)
}

func (r *runner) recordLocally(i *state.Instance, c powerChange) error {
	err := r.journal.update(i.ID, c.intent, func(record *localRecord) {
		record.Running = c.running
		record.Requested = c.by != nil
		record.Delete = c.thenDelete
		record.Failure = c.failure
		maps.Copy(record.Config, c.config)
		if c.intent {
			record.Root = i.Root()
		}
		if c.event != "" {
			record.Events = append(record.Events, localEvent{Request: uuid.NewString(), Name: c.event, By: c.by, Audit: r.auditEntry(c.by)})
			record.Events = record.Events[max(0, len(record.Events)-maxLocalEvents):]
		}
	})
	switch {
	case err != nil && c.intent:
		return fmt.Errorf("save the power state of instance %q on this host: %w", i.Name, err)
	case err != nil: // a stop must succeed on a full disk
		r.cfg.Log.Error("cannot save an instance's power state; a daemon restart would lose it", "instance", i.Name, "project", i.Project, "err", err)
	case c.event != "":
		r.cfg.Log.Info("instance state recorded locally; the store is unavailable", "instance", i.Name, "project", i.Project, "event", c.event)
	}
	return nil
}

// auditEntry returns the audit entry of a request that has succeeded, or nil if it has none.
func (h *host) auditEntry(by *api.EventRequestor) *api.AuditEntry {
	cmd := state.Command{Requestor: by}
	h.cfg.AttachAudit(&cmd)
	if cmd.Audit != nil {
		cmd.Audit.Time, cmd.Audit.Result = h.cfg.Now().UTC(), api.AuditSuccess
	}
	return cmd.Audit
}

// watchQuorum reconciles all instances when a quorum returns that a runner has missed.
func (s *Service) watchQuorum(ctx context.Context) {
	for {
		select {
		case <-s.runners.quorumLost:
		case <-ctx.Done():
			return
		}
		for ctx.Err() == nil {
			wait.Sleep(ctx, quorumPollInterval)
			if view, err := s.cfg.Store.ReadOrOffline(ctx); err == nil && view.Stale == nil {
				break
			}
		}
		s.TriggerReconcile()
	}
}

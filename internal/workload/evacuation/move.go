package evacuation

import (
	"context"
	"fmt"
	"net/url"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/peer"
	"incusd/internal/server/operations"
	"incusd/internal/state"
)

// callTimeout limits the calls that start and cancel a move on an instance's owner.
const callTimeout = 15 * time.Second

// move moves an instance, and reports its progress in the words of Incus.
func (d *drain) move(ctx context.Context, i *state.Instance, target *state.Member) error {
	view := d.cfg.Store.Local().View
	title := fmt.Sprintf("Migrating %s to %q", describe(i), target.Name)
	if i.MemberID != d.req.Member {
		title = fmt.Sprintf("Migrating %s from %q", describe(i), view.MemberName(i.MemberID))
	}
	d.req.Progress(title)
	progress := func(text string) { d.req.Progress(title + ": " + text) }
	defer d.reportStart(ctx, i)()
	if i.MemberID != d.req.Member {
		return d.pull(ctx, view, i, target, progress)
	}
	req := departure(view, i, target)
	req.KillAfter = d.req.KillAfter
	req.OnStop = func() { d.req.Progress("Stopping " + describe(i)) }
	task, err := d.cfg.Instances.PrepareMove(view, i, req, d.req.By)
	if err != nil {
		return err
	}
	end := d.cfg.Instances.AuditDeparture(i, target.Name) // the owner records a move back as a request
	err = task(ctx, func(_, text string) { progress(text) })
	end(err)
	return err
}

// reportStart reports when an instance that should run has changed its owner, until stop is called.
func (d *drain) reportStart(ctx context.Context, i *state.Instance) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	hasArrived := func(view *state.View) bool {
		now, ok := view.Instance(i.ID)
		return ok && now.Running && now.MemberID != i.MemberID
	}
	watching.Go(func() {
		// The last change and the call of stop may arrive together, so the view is checked once more.
		if d.cfg.Await(ctx, controller.Entities, hasArrived) || hasArrived(d.cfg.Store.Local().View) {
			d.req.Progress("Starting " + describe(i))
		}
	})
	return func() { cancel(); watching.Wait() }
}

// pull asks the owner of an instance to move it to this member, and follows the owner's operation.
func (d *drain) pull(ctx context.Context, view *state.View, i *state.Instance, self *state.Member, progress func(string)) error {
	owner, ok := view.Member(i.MemberID)
	if !ok {
		return api.MemberNotFound
	}
	call := func(ctx context.Context, method, path string, body, out any) error {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		request := peer.Call{Method: method, Address: owner.Address, Path: path, Header: d.req.Behalf, Body: body}
		return peer.Do(ctx, d.cfg.Peer(owner), request, out)
	}
	path := "/1.0/instances/" + url.PathEscape(i.Name) + "?" + url.Values{"project": {i.Project}, "target": {self.Name}}.Encode()
	var op api.Operation
	err := call(ctx, "POST", path, api.InstancePost{Migration: true, Refresh: true, KillAfter: d.req.KillAfter}, &op)
	if err == nil {
		err = d.follow(ctx, owner, op, progress)
	}
	if ctx.Err() != nil && op.ID != "" {
		_ = call(context.WithoutCancel(ctx), "DELETE", "/1.0/operations/"+op.ID, nil, nil) // otherwise the move completes, which does no harm
		return ctx.Err()
	}
	if _, isResult := err.(*api.Error); err != nil && !isResult {
		return fmt.Errorf("member %q: %w", owner.Name, err)
	}
	return err
}

// follow waits for a move on another member. It passes on the progress, and the notice of a long shutdown.
func (d *drain) follow(ctx context.Context, owner *state.Member, op api.Operation, progress func(string)) error {
	shown, retract := "", func() {}
	defer func() { retract() }()
	return peer.AwaitOperation(ctx, d.cfg.Peer, owner, op, func(op api.Operation) {
		notice, _ := op.Metadata[api.OperationStopProgress].(string)
		if notice != shown {
			retract()
			shown = notice
			if notice != "" {
				retract = operations.FromContext(ctx).Notify(api.OperationStopProgress, notice)
			}
		}
		if text, _ := op.Metadata["fs_progress"].(string); text != "" {
			progress(text)
		}
	})
}

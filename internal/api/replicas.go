package api

import (
	"cmp"
	"context"
	"io"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/replication"
)

// ownerProbeTimeout is how long a takeover waits for an answer from an owner that the leader has not declared offline yet.
const ownerProbeTimeout = 5 * time.Second

// replicasGet lists replicas: GET /1.0/replicas.
func (s *Server) replicasGet(c *call, view *raftstore.View, scope projectScope) (reply, error) {
	url := func(r api.Replica) string {
		return api.InProject(resource("instances", r.Instance)+"/replica", r.Project)
	}
	var rows []api.Replica
	bridges := view.OwnBridgesFor(c.tenant(view.View))
	for _, r := range view.Replications() {
		if i, _ := view.Instance(r.Instance); c.lists(scope, i.Project) {
			rows = append(rows, s.showReplica(c, view, bridges, r))
		}
	}
	for _, p := range view.Projects() {
		if !c.lists(scope, p.Name) {
			continue
		}
		for _, i := range view.Instances(p.Name) {
			if shown, isListed := replication.RenderUnreplicated(view.View, i); isListed {
				rows = append(rows, shown)
			}
		}
	}
	slices.SortFunc(rows, func(a, b api.Replica) int {
		return cmp.Or(cmp.Compare(a.Project, b.Project), cmp.Compare(a.Instance, b.Instance))
	})
	return listedItems(c, view, rows, url)
}

// lists reports whether a list includes the objects of a project.
func (c *call) lists(scope projectScope, project string) bool {
	return project == scope.name && !scope.all || scope.all && c.caller.mayUse(project) == nil
}

func (s *Server) showReplica(c *call, view *raftstore.View, bridges *state.OwnBridges, r *state.Replication) api.Replica {
	shown := replication.Render(view, bridges, r, s.cfg.Now())
	shown.Failure, shown.FailoverReason = c.maskText(shown.Failure), c.maskText(shown.FailoverReason)
	return shown
}

// maskText hides the host's paths in the text of a failure from a restricted caller.
func (c *call) maskText(text string) string {
	if text == "" {
		return ""
	}
	return refusalOf(c.caller.maskHostPaths(api.Errorf(api.Internal, "%s", text))).Message
}

func findReplication(view *raftstore.View, i *state.Instance) (*state.Replication, error) {
	if r, ok := view.Replication(i.ID); ok {
		return r, nil
	}
	if why := view.WhyUnreplicated(i); why != "" {
		return nil, api.Errorf(api.NotFound, "Instance %q is not replicated: %s", i.Name, why)
	}
	return nil, api.Errorf(api.NotFound, "Instance %q is not replicated", i.Name).WithHint("to keep a replica: incus config set %s %s=1m", i.Name, state.ReplicationInterval)
}

// replicaGet shows the replica of an instance: GET /1.0/instances/NAME/replica.
func (s *Server) replicaGet(c *call, view *raftstore.View, i *state.Instance) (reply, error) {
	if shown, isListed := replication.RenderUnreplicated(view.View, i); isListed {
		return ok(view, shown), nil
	}
	r, err := findReplication(view, i)
	if err != nil {
		return reply{}, err
	}
	return ok(view, s.showReplica(c, view, view.OwnBridgesFor(c.tenant(view.View)), r)), nil
}

// replicaPost syncs, verifies or promotes the replica of an instance: POST /1.0/instances/NAME/replica.
func (s *Server) replicaPost(c *call) (reply, error) {
	switch action := peekBody[api.ReplicaPost](c).Action; action {
	case api.ReplicaSync, api.ReplicaVerify, api.ReplicaSwitchOver:
		return forwardToOwner(andBody((*Server).replicaPostOnOwner))(s, c)
	case api.ReplicaTakeOver:
		return withBody((*Server).replicaTakeOver)(s, c)
	default:
		return reply{}, api.Errorf(api.BadRequest, "Unknown action %.80q", action).WithHint("actions are sync, verify, switchover and takeover")
	}
}

func (s *Server) replicaPostOnOwner(c *call, view *raftstore.View, i *state.Instance, post api.ReplicaPost) (reply, error) {
	r, err := findReplication(view, i)
	if err != nil {
		return reply{}, err
	}
	resources := map[string][]string{"instances": {i.URL()}}
	description, task := "Syncing replica", operations.Task(func(ctx context.Context, progress operations.Progress) error {
		return s.cfg.Replication.Sync(ctx, i.ID, progress.Under(operations.TransferProgress))
	})
	start := s.cfg.Operations.RunSession // an interrupted round loses nothing
	if post.Action == api.ReplicaVerify {
		return c.begunByCaller(s.cfg.Operations.RunIn(i.Project, "Verifying replica", resources, true, s.verifyReplica(i.ID)))
	}
	if post.Action == api.ReplicaSwitchOver {
		if err := checkEpoch(r, post); err != nil {
			return reply{}, err
		}
		if r.Holder == "" {
			return reply{}, api.Errorf(api.Conflict, "The replica of instance %q has no holder", i.Name).WithHint("see incus replica list")
		}
		if m, ok := view.Member(r.Holder); ok && m.Offline {
			return reply{}, replication.ErrHolderOffline(m.Name)
		}
		restores := endsEvacuation(c, view, r)
		if restores {
			if err := cmp.Or(api.CheckKillAfter(post.KillAfter), view.CheckReplicaUsable(r)); err != nil {
				return reply{}, err
			}
			if err := s.endEvacuation(c, r); err != nil {
				return reply{}, err
			}
			view = s.cfg.Store.Local()
		}
		description, start = "Promoting replica", s.cfg.Operations.RunIn
		req := instances.MoveRequest{Member: r.Holder, Restart: true, Switchover: true, KillAfter: post.KillAfter}
		if task, err = s.cfg.Instances.PrepareMove(view.View, i, req, c.caller.requestor()); err != nil {
			if restores { // a move to an evacuated member cannot be checked
				refusal := *api.AsError(err)
				refusal.Message += "; the evacuation of " + view.MemberName(r.Holder) + " has ended all the same"
				err = &refusal
			}
			return reply{}, err
		}
		c.caller.record.HasSteps()
	}
	return c.begunByCaller(start(i.Project, description, resources, true, func(ctx context.Context, op *operations.Op) error {
		err := task(ctx, op.Report)
		if err == nil && post.Action == api.ReplicaSwitchOver {
			s.cfg.Replication.AwaitReversal(ctx, i.ID)
		}
		return err
	}))
}

func (s *Server) verifyReplica(id string) func(context.Context, *operations.Op) error {
	return func(ctx context.Context, op *operations.Op) error {
		difference, err := s.cfg.Replication.Verify(ctx, id, operations.Progress(op.Report).Under(operations.TransferProgress))
		view := s.cfg.Store.Local()
		if r, ok := view.Replication(id); ok && difference != "" {
			op.SetMetadata(map[string]any{"difference": difference, "advice": view.DifferenceAdvice(r)})
		}
		return err
	}
}

func (s *Server) replicaTakeOver(c *call, post api.ReplicaPost) (reply, error) {
	view, i, err := s.findInstance(c)
	if err != nil {
		return reply{}, err
	}
	r, err := findReplication(view, i)
	if err != nil {
		return reply{}, err
	}
	if err := s.checkTakeOver(c, view, r, post); err != nil {
		refusal := *api.AsError(err)
		refusal.Message = c.maskText(refusal.Message)
		return reply{}, &refusal
	}
	if endsEvacuation(c, view, r) {
		if err := s.endEvacuation(c, r); err != nil {
			return reply{}, err
		}
	}
	by := c.caller.requestor()
	c.caller.record.HasSteps()
	return s.runOperation("Promoting replica", func(ctx context.Context, _ *operations.Op) error { return s.cfg.Replication.TakeOver(ctx, r, by) }, i)
}

// endsEvacuation reports whether a manual promotion first ends the evacuation of the holder, on which no container could run.
func endsEvacuation(c *call, view *raftstore.View, r *state.Replication) bool {
	return c.caller.admin() && view.HolderIsEvacuated(r)
}

// endEvacuation restores the holder without moving instances back, which would need the owner.
func (s *Server) endEvacuation(c *call, r *state.Replication) error {
	c.caller.record.HasSteps()
	return s.cfg.Admission.Restore(c.Context(), r.Holder, c.caller.requestor())
}

// checkEpoch refuses a promotion that the user has requested for another owner or holder.
func checkEpoch(r *state.Replication, post api.ReplicaPost) error {
	if post.Epoch != 0 && post.Epoch != r.Epoch {
		return api.Errorf(api.PreconditionFail, "The owner or the holder of the replica has changed").WithHint("see incus replica list")
	}
	return nil
}

// checkTakeOver refuses a takeover that would lose data needlessly, or that the holder could not complete.
func (s *Server) checkTakeOver(c *call, view *raftstore.View, r *state.Replication, post api.ReplicaPost) error {
	ctx := c.Context()
	if err := checkEpoch(r, post); err != nil {
		return err
	}
	check := view.CheckPromotable
	if endsEvacuation(c, view, r) {
		check = view.CheckReplicaUsable
	}
	if err := check(r); err != nil {
		return err
	}
	if !s.answers(ctx, view, r.Holder) {
		return replication.ErrHolderOffline(view.MemberName(r.Holder))
	}
	if pool, _ := view.UnavailablePool(r, r.Owner); pool == "" && s.answers(ctx, view, r.Owner) {
		return api.Errorf(api.MemberOnline, "The owner of the instance, %q, is online", view.MemberName(r.Owner)).
			WithHint("a switchover loses no data: run incus replica promote again. If the owner's data are damaged, stop its daemon first")
	}
	if post.SkipReadiness {
		return nil
	}
	return s.cfg.Replication.CheckReady(ctx, view.View, r)
}

// replicaReadiness says why this member could not start an instance: POST /internal/replication/readiness.
func (s *Server) replicaReadiness(c *call, question replication.ReadinessCall) (obstacle string, err error) {
	view, err := s.cfg.Store.Read(c.Context())
	if err != nil {
		return "", err
	}
	r, found := view.Replication(question.Instance)
	if !found {
		return "", api.Errorf(api.NotFound, "The instance is not replicated")
	}
	return s.cfg.Replication.Obstacle(c.Context(), view.View, r), nil
}

// answers reports whether a member is online and responds to this one.
func (s *Server) answers(ctx context.Context, view *raftstore.View, id string) bool {
	m, ok := view.Member(id)
	if !ok || m.Offline || m.Fenced > 0 {
		return false
	}
	return s.responds(ctx, m, ownerProbeTimeout)
}

// replicaRound receives a round of replication: POST /internal/replication/round.
func (s *Server) replicaRound(c *call, round replication.RoundCall) (reply, error) {
	return s.transferReply(c, func(ctx context.Context, conn io.ReadWriteCloser) error {
		return s.cfg.Replication.Receive(ctx, round, conn)
	}), nil
}

// replicaScrub is the holder's end of a scrub: POST /internal/replication/scrub.
func (s *Server) replicaScrub(c *call, round replication.RoundCall) (reply, error) {
	return s.transferReply(c, func(ctx context.Context, conn io.ReadWriteCloser) error {
		return s.cfg.Replication.ReceiveScrub(ctx, round, conn)
	}), nil
}

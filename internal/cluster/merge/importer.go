package merge

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/durable"
	"incusd/internal/base/lock"
	"incusd/internal/base/wait"
	"incusd/internal/controller"
	"incusd/internal/host/network"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

const (
	// settleTimeout is how long a join waits for the server's running operations.
	settleTimeout = time.Minute
	// stepTimeout is how long one import is retried, as during an election.
	stepTimeout  = 30 * time.Second
	pollInterval = 100 * time.Millisecond
)

// rejectedFile is in the state directory, and has the objects that a join could not import.
const rejectedFile = "not-imported.json"

// Failpoints of an Importer. Each names what has just been done.
const (
	PointPlanned   = "merge.planned"
	PointStep      = "merge.step"
	PointImported  = "merge.imported"
	PointConverted = "merge.converted"
	PointRestarted = "merge.restarted"
)

// A Freezer makes the database in use refuse commands; *lifecycle.Current implements it.
type Freezer interface {
	// Freeze returns when the commands in flight have ended. Its effect ends with Thaw, or with that database.
	Freeze(ctx context.Context) error
	Thaw()
}

// Config has the dependencies of an Importer. All fields are required.
type Config struct {
	controller.Env
	Freezer  Freezer
	Local    *localstore.Store
	Builder  *entities.Builder
	Entities *entities.Service
	// RunningTask describes an operation of this server that is in progress, other than the join; "" if there is none.
	RunningTask func() string
	// Dir is the daemon's state directory.
	Dir string
	// Routes is network.Routes.
	Routes func() ([]network.Route, error)
	// ProbeGateways is network.ProbeGateways.
	ProbeGateways func(ctx context.Context, gateways []netip.Addr) network.ProbeResults
	// PIDOf returns the process ID of an instance's container; 0 if it is stopped.
	PIDOf func(id string) (int, error)
	// CheckRestart returns why Restart would fail, as far as that is known.
	CheckRestart func(ctx context.Context, view *state.View, i *state.Instance) error
	// Restart restarts the container of an instance.
	Restart func(ctx context.Context, view *state.View, i *state.Instance) error
}

// An Importer executes the plan of a join on the joining server. A join calls Prepare before its activation, Import and Convert
// before it switches the database, and Finish afterwards. The plan is in the local store meanwhile.
type Importer struct {
	cfg       Config
	finishing lock.Mutex
}

// NewImporter returns an Importer.
func NewImporter(cfg Config) *Importer { return &Importer{cfg: cfg} }

// A record is the stored form of a join in progress.
type record struct {
	// MemberID is the ID of the database that the join fills.
	MemberID string `json:"member_id"`
	// Plan has no Steps once they are done. It is nil if the record only keeps the failures until a request returns them.
	Plan *Plan `json:"plan"`
	// Failures describes the objects that were not imported, and LateFailures the last steps that have failed.
	Failures     []string `json:"failures,omitempty"`
	LateFailures []string `json:"late_failures,omitempty"`
}

// load returns the record of the join for a database; nil if that has none.
func (m *Importer) load(member string) (*record, error) {
	data, err := m.cfg.Local.JoinPlan()
	if err != nil || data == nil {
		return nil, err
	}
	var r record
	if err := json.Unmarshal(data, &r); err != nil {
		return nil, fmt.Errorf("read the plan of the join: %w", err)
	}
	if r.MemberID != member {
		return nil, nil
	}
	return &r, nil
}

func (m *Importer) save(r *record) error {
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return m.cfg.Local.SetJoinPlan(data)
}

// Inventory returns the present objects of this server.
func (m *Importer) Inventory(ctx context.Context) (*Inventory, error) {
	view, err := m.cfg.ReadWithin(ctx, stepTimeout)
	if err != nil {
		return nil, err
	}
	own := InventoryOf(view.View, m.cfg.Store.ID())
	for _, n := range own.Networks {
		if n.IsOverlay() || n.Members[own.MemberID].Status != state.EntityCreated {
			continue
		}
		leases, err := m.cfg.Entities.NetworkLeases(ctx, n.Project, n.Name)
		if err != nil {
			return nil, fmt.Errorf("list the leases of network %q: %w", n.Name, err)
		}
		own.addLeases(view.View, &n, leases)
	}
	for _, i := range own.Instances {
		if !i.Running {
			continue
		}
		if err := m.cfg.CheckRestart(ctx, view.View, &i); err != nil {
			collect.Put(&own.Unrestartable, i.ID, *api.AsError(err))
		}
	}
	interfaces, err := m.cfg.Entities.Interfaces(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the host's interfaces: %w", err)
	}
	own.Interfaces = collect.Map(interfaces, func(n api.Network) string { return n.Name })
	if own.Routes, err = m.cfg.Routes(); err != nil {
		return nil, fmt.Errorf("list the host's routes: %w", err)
	}
	keys := m.cfg.Local.Config()
	for _, volume := range own.Volumes {
		if key := entities.VolumeKey(keys, volume.Pool, volume.Name); key != "" && volume.Project == api.DefaultProject {
			own.VolumeKeys[volume.ID] = key
		}
	}
	return own, nil
}

// CheckReceived probes the subnets that this server gets from the cluster, and adds the findings to plan.
func (m *Importer) CheckReceived(ctx context.Context, plan *api.JoinPlan, received Exposures) {
	received.Judge(plan, "the cluster", map[string]network.ProbeResults{"this server": m.cfg.ProbeGateways(ctx, received.Gateways())})
}

// Prepare freezes this server's state, and plans its import into the cluster. It records a plan that has no conflicts. If the join
// then fails, the caller must call Abandon.
func (m *Importer) Prepare(ctx context.Context, cluster *state.View, req Request) (*Plan, error) {
	if err := m.freezeWhenSettled(ctx); err != nil {
		return nil, err
	}
	own, err := m.Inventory(ctx)
	if err != nil {
		return nil, err
	}
	plan := NewPlan(own, cluster, req)
	if len(plan.Conflicts) > 0 {
		return plan, nil
	}
	if err := m.save(&record{MemberID: req.MemberID, Plan: plan}); err != nil {
		return nil, err
	}
	return plan, m.cfg.Failpoint.At(PointPlanned)
}

// freezeWhenSettled freezes the database at a moment at which no operation needs it.
func (m *Importer) freezeWhenSettled(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	for {
		busy := m.busy()
		if busy == "" {
			if err := m.cfg.Freezer.Freeze(ctx); err != nil {
				return err
			}
			busy = m.busy()
			if busy == "" {
				return nil
			}
			m.cfg.Freezer.Thaw()
		}
		if !wait.Sleep(ctx, pollInterval) {
			return api.Errorf(api.InUse, "This server is still busy with: %s", busy).
				WithHint("join again when that has ended; see incus operation list and incus warning list")
		}
	}
}

func (m *Importer) busy() string {
	if task := m.cfg.RunningTask(); task != "" {
		return task
	}
	return unsettled(m.cfg.Store.Local().View, m.cfg.Store.ID())
}

// Abandon forgets the plan of the failed join for a database, and lets the server change its state again.
func (m *Importer) Abandon(member string) error {
	m.cfg.Freezer.Thaw()
	if r, err := m.load(member); r == nil {
		return err
	}
	return m.cfg.Local.SetJoinPlan(nil)
}

// Restore brings back the restrictions of a join that a crash has interrupted. It must be called when the database has been opened.
func (m *Importer) Restore(ctx context.Context) error {
	join, isJoining := m.cfg.Local.Join()
	if !isJoining {
		return nil
	}
	if r, err := m.load(join.Replica.ID); r == nil {
		return err
	}
	if join.Committing {
		m.cfg.Builder.Suspend()
	}
	return m.cfg.Freezer.Freeze(ctx)
}

// Import adds the rows of the plan to the cluster, through the database of the join. It reports whether the join has a plan. An
// object that the cluster rejects is skipped with those that need it, and Finish reports it.
func (m *Importer) Import(ctx context.Context, joining *raftstore.Store) (hasPlan bool, err error) {
	r, err := m.load(joining.ID())
	if r == nil || len(r.Plan.Steps) == 0 {
		return r != nil, err
	}
	failed := map[string]bool{}
	for _, step := range r.Plan.Steps {
		if step.isBlocked(failed) {
			failed[step.Object] = true
			if i := step.Import; i.Instance != nil || i.Entity != nil {
				r.Failures = append(r.Failures, step.Object+": it needs one of these")
			}
			continue
		}
		rejection, err := m.propose(ctx, joining, step)
		if err != nil {
			return true, fmt.Errorf("import the %s: %w", step.Object, err)
		}
		if rejection != nil {
			failed[step.Object] = true
			r.Failures = append(r.Failures, step.Object+": "+rejection.Message)
		}
		if err := m.cfg.Failpoint.At(PointStep); err != nil {
			return true, err
		}
	}
	if rejected := collect.Filter(r.Plan.Steps, func(s Step) bool { return failed[s.Object] }); len(rejected) > 0 {
		if err := durable.WriteJSON(filepath.Join(m.cfg.Dir, rejectedFile), rejected); err != nil {
			return true, err
		}
	}
	r.Plan.Steps = nil
	if err := m.save(r); err != nil {
		return true, err
	}
	return true, m.cfg.Failpoint.At(PointImported)
}

// exclusions say that the server is no longer a member. It then stays a standalone server.
var exclusions = []api.Reason{api.MemberNotFound, api.NotAuthorized, api.MemberRemoved, api.MemberCopied}

// propose repeats a step until the cluster has applied or rejected it.
func (m *Importer) propose(ctx context.Context, joining *raftstore.Store, step Step) (rejection *api.Error, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	for {
		result, err := raftstore.Propose(ctx, joining, state.KindJoinImport, m.cfg.Now(), nil, step.Import)
		switch rejected := result.Err; {
		case err == nil:
			return nil, nil
		case rejected != nil && slices.Contains(exclusions, rejected.Reason):
			return nil, rejected
		case rejected != nil && rejected.Reason.Status() < http.StatusInternalServerError: // otherwise the cluster has a problem
			return rejected, nil
		case !wait.Sleep(ctx, pollInterval):
			return nil, err
		}
	}
}

// Convert gives the pools, networks and volumes of this host to the member of the database of a join. It does nothing without a plan.
func (m *Importer) Convert(ctx context.Context, joining *raftstore.Store) error {
	r, err := m.load(joining.ID())
	if r == nil {
		return err
	}
	if err := m.cfg.Builder.Convert(ctx, joining.Local(), joining.ID(), r.Plan.Conversions); err != nil {
		return err
	}
	for id := range r.Plan.Restarting { // no container starts from now until the database is switched
		if r.Plan.Restarting[id], err = m.cfg.PIDOf(id); err != nil {
			return err
		}
	}
	if err := m.save(r); err != nil {
		return err
	}
	return m.cfg.Failpoint.At(PointConverted)
}

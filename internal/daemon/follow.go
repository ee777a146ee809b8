package daemon

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/tokens"
)

// follow keeps this server's own files and notes equal to the replicated state: the files of the cluster's
// certificate, and the members' addresses and certificates, which the server needs to start without a quorum.
func (d *Daemon) follow() {
	for {
		swapped := d.swap()
		view := d.current.Local()
		d.keep(view)
		select {
		case <-view.WatchMembers():
		case <-swapped:
		case <-d.ctx.Done():
			return
		}
	}
}

func (d *Daemon) keep(view *raftstore.View) {
	d.logLocation.Store(d.location())
	if err := saveClusterFiles(d.cfg.Paths, d.network); err != nil {
		d.log.Error("write the cluster certificate's files", "err", err)
	}
	if err := d.local.NoteIncarnation(view.Cluster().Incarnation); err != nil {
		d.log.Error("note the cluster's incarnation", "err", err)
	}
	d.forgetMoves(view)
	// Until the replica has caught up with the cluster, it may lack members that are already noted.
	if store := d.current.store.Load(); !view.Cluster().Enabled || !store.Synced() {
		return
	}
	peers := membersAsPeers(view)
	if slices.Equal(peers, d.local.Peers()) {
		return
	}
	if err := d.local.SetPeers(peers); err != nil {
		d.log.Error("note the members", "err", err)
	}
}

// forgetMoves deletes the noted moves that the cluster knows of.
func (d *Daemon) forgetMoves(view *raftstore.View) {
	moved := d.local.Moved()
	noted := len(moved)
	maps.DeleteFunc(moved, func(id string, m localstore.Move) bool { return raftstore.Move(m).Spent(view.View, id) })
	if len(moved) == noted {
		return
	}
	if err := d.local.SetMoved(moved, nil); err != nil {
		d.log.Error("forget a move that the cluster knows", "err", err)
	}
}

func membersAsPeers(view *raftstore.View) []localstore.Peer {
	members := view.Members()
	peers := make([]localstore.Peer, len(members))
	for i, m := range members {
		peers[i] = localstore.Peer{ID: m.ID, Name: m.Name, Address: m.Address, Certificate: m.Certificate, Voter: view.IsVoter(m.ID)}
	}
	return peers
}

// publishApplied publishes the events of applied entries. It leaves out those of a replica that a join is filling,
// because they are old.
func (d *Daemon) publishApplied(replica string, evs []state.Event) {
	if d.current.ID() != replica {
		return
	}
	for _, e := range evs {
		if e.Action != "" {
			d.publishLifecycle(e)
		}
		if e.Action == "cluster-member-added" {
			d.metrics.Joined()
		}
		if e.Token != nil {
			d.publishToken(e.Token)
		}
	}
}

func (d *Daemon) issuerName(t *state.Token) string {
	if v := d.current.Local(); v != nil {
		return tokens.Location(v, t)
	}
	return "none"
}

func (d *Daemon) publishLifecycle(e state.Event) {
	at := e.Time
	if at.IsZero() {
		at = d.cfg.Now()
	}
	info := api.EventLifecycleInfo{Action: e.Action, Source: e.Source, Context: e.Context, Requestor: e.Requestor}
	if e.Name != "" {
		info.Name, info.Project = e.Name, e.Project
	}
	d.publish(api.Event{Type: api.EventLifecycle, Timestamp: at, Location: d.origin(e), Project: cmp.Or(e.Project, api.DefaultProject)}, info)
}

// origin returns the name of the member where e happened. Every member publishes the event, and without this each
// would name itself.
func (d *Daemon) origin(e state.Event) string {
	if v := d.current.Local(); v != nil && v.Cluster().Enabled {
		if m, ok := v.Member(e.Origin); ok {
			return m.Name
		}
		if r, ok := v.Removed(e.Origin); ok { // the member asked for its own removal
			return r.Name
		}
	}
	return d.location()
}

// publishToken publishes a change of a token's operation. Like the token, the operation is in the default project.
func (d *Daemon) publishToken(t *state.Token) {
	op := tokens.Operation(t, d.issuerName(t), true)
	d.publish(api.Event{Type: api.EventOperation, Timestamp: d.cfg.Now(), Location: op.Location, Project: "default"}, op)
}

// publishOperation publishes a change of one of this server's operations, here and on the other members. The event of an
// operation that belongs to the cluster has no project, so every listener gets it.
func (d *Daemon) publishOperation(project string, op api.Operation) {
	if op.StatusCode.IsFinal() {
		d.metrics.OperationEnded(op.StatusCode)
	}
	d.rest.Relay(d.publish(api.Event{Type: api.EventOperation, Timestamp: d.cfg.Now(), Location: d.location(), Project: project}, op))
}

func (d *Daemon) publish(e api.Event, metadata any) api.Event {
	data, err := json.Marshal(metadata)
	if err != nil {
		d.log.Error("encode an event", "err", err)
		return e
	}
	e.Metadata = data
	d.events.Publish(e)
	return e
}

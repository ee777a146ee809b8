package lifecycle

import (
	"cmp"
	"context"
	"crypto/x509"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/localstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// A server returns by joining with a replacement token while it still has the database of its former membership. Its
// containers keep running, and nothing on its disks is deleted.

// vetJoin implements join.Config.Vet.
func (l *Lifecycle) vetJoin(report *api.JoinReport, presented *x509.Certificate, keepData bool) (formerID string, err error) {
	view, self := l.current.Local(), l.current.ID()
	if keepData && report.Witness && !report.Replacement {
		return "", api.Errorf(api.InUse, "The token admits a witness, which cannot keep instances or volumes").
			WithHint("use a token that was issued without --witness")
	}
	if data := view.DataOf(self); report.Witness && report.Replacement && len(data.Instances)+len(data.Volumes) > 0 {
		return "", api.Errorf(api.InUse, "This server has instances or volumes, and the token replaces the witness %q", report.Name).
			WithHint("%s", state.ReturnHint(cmp.Or(l.memberName(), "NAME")))
	}
	// The only member of a cluster joins another one with its data as a standalone server does.
	merges := keepData && !report.Replacement && l.isOnlyMember() && !l.sharesHistory(report, presented)
	if view.Cluster().Enabled && !merges {
		switch name := l.memberName(); {
		case !report.Replacement && report.ClusterID != view.Cluster().ID:
			return "", l.errOtherCluster()
		case !report.Replacement:
			return "", l.errNeedsReplacement()
		case !l.sharesHistory(report, presented):
			return "", l.errUnrelatedCluster(report.Name)
		case name != "" && name != report.Name && !l.hasPoolOfPredecessor(report):
			return "", api.Errorf(api.TokenWrongName, "This server was member %q, but the token replaces %q", name, report.Name).
				WithHint("%s", state.ReturnHint(name))
		case report.Offline == self && l.current.Excluded() == nil && view.Leader != "":
			// A member without a leader may know none of the present members. Only the token tells it whom to trust.
			return "", api.Errorf(api.AlreadyClustered, "This server has reconnected to that cluster as member %q, and needs no join", name).
				WithHint("revoke the token: incus cluster revoke-token %s", report.Name)
		}
		return self, nil
	}
	shared := l.sharesEntity(report)
	data := namesOfData(view.View, self)
	switch {
	case shared && report.Replacement: // it has disabled clustering, or recovered its pools into an empty database
		return self, nil
	case keepData && report.Replacement:
		return "", api.Errorf(api.InUse, "The token replaces the member %q, whose place a server with other data cannot take", report.Name).
			WithHint("join under a new name: incus cluster add NAME")
	case keepData, data == "":
		return "", nil
	}
	refusal := api.Errorf(api.InUse, "This server cannot join a cluster because it has %s", data)
	if shared {
		return "", refusal.WithHint("%s", state.ReturnHint("NAME"))
	}
	return "", refusal.WithHint("to join with them, run incus admin init, or set keep_data: true in the cluster section of the preseed")
}

// isOnlyMember reports whether this server is a working cluster by itself.
func (l *Lifecycle) isOnlyMember() bool {
	members := l.current.Local().Members()
	return len(members) == 1 && members[0].ID == l.current.ID() && l.current.Excluded() == nil
}

// namesOfData names a member's instances or, if it has none, its custom volumes. It returns "" if it has neither.
func namesOfData(view *state.View, member string) string {
	if instances := view.InstancesOn(member); len(instances) > 0 {
		return "instances: " + state.InstanceNames(instances)
	}
	if volumes := view.DataOf(member).Volumes; len(volumes) > 0 {
		return "volumes: " + strings.Join(collect.Map(volumes, func(v api.DataItem) string { return v.Name }), ", ")
	}
	return ""
}

// sharesHistory reports whether the cluster of report is this server's cluster, or was restored or rebuilt from it. A cluster
// that was rebuilt from its pools has nothing else in common with its predecessor.
func (l *Lifecycle) sharesHistory(report *api.JoinReport, presented *x509.Certificate) bool {
	view := l.current.Local()
	isKnown := func(id string) bool { return id == l.current.ID() || view.MemberName(id) != "" }
	if continues(report, presented, view.Cluster(), isKnown) {
		return true
	}
	isClone := report.ClusterID == view.Cluster().ID // the disk image that both came from may have had pools
	return !isClone && l.sharesEntity(report)
}

// continues reports whether the cluster of report is own, or was restored from it. isKnown recognizes the member IDs of own. A
// restore changes the cluster's ID, and names prove nothing: many clusters have a "node2".
func continues(report *api.JoinReport, presented *x509.Certificate, own state.Cluster, isKnown func(id string) bool) bool {
	if own.BootstrapID != "" && report.BootstrapID != "" {
		return own.BootstrapID == report.BootstrapID
	}
	if report.ClusterID == own.ID || slices.ContainsFunc(report.FormerMembers, isKnown) {
		return true
	}
	// The member that was restored is not among the former members. A restore keeps the
	// certificate, but a supplied one may serve several clusters.
	cert, err := trust.ParseCertificate(own.Certificate)
	return err == nil && !own.Supplied && cert.Equal(presented)
}

// sharesEntity reports whether this server uses a pool or network of the cluster of report.
func (l *Lifecycle) sharesEntity(report *api.JoinReport) bool {
	return slices.ContainsFunc(report.Entities, func(e api.JoinEntity) bool {
		n, ok := l.local.ResourceOf(e.ID)
		return ok && n.Owner == l.current.ID()
	})
}

// hasPoolOfPredecessor reports whether this server has a pool of the member that the token replaces. The names differ if
// the member was renamed in a part of the history that only one side has.
func (l *Lifecycle) hasPoolOfPredecessor(report *api.JoinReport) bool {
	return slices.ContainsFunc(report.Entities, func(e api.JoinEntity) bool {
		n, ok := l.local.ResourceOf(e.ID)
		return ok && slices.ContainsFunc(e.Former, func(f api.FormerPool) bool { return f.Mark == cmp.Or(n.Mark, n.Owner) })
	})
}

// memberName returns the name that this server has or had in its cluster; "" if its database does not know.
func (l *Lifecycle) memberName() string {
	if r, removed := l.current.Store().Removal(); removed && r.Name != "" {
		return r.Name
	}
	return l.current.Local().MemberName(l.current.ID())
}

// errNeedsReplacement rejects an ordinary join of a server that has the database of a cluster.
func (l *Lifecycle) errNeedsReplacement() error {
	name := cmp.Or(l.memberName(), "NAME")
	refusal := api.Errorf(api.AlreadyClustered, "This server still has the data of member %q, and can only join with a replacement token", name)
	if excluded := l.current.Excluded(); excluded != nil {
		refusal = api.Errorf(excluded.Reason, "%s. It can only join with a replacement token", excluded.Message)
	}
	if l.isOnlyMember() {
		return refusal.WithHint("%s. %s", state.ReturnHint(name), l.leaveHint())
	}
	return refusal.WithHint("%s. All members must run this version. To delete its data instead: incus admin cluster reset", state.ReturnHint(name))
}

// errOtherCluster is errNeedsReplacement for a token of a cluster with another ID. A restore also changes the ID.
func (l *Lifecycle) errOtherCluster() error {
	refusal := api.AsError(l.errNeedsReplacement())
	return api.Errorf(refusal.Reason, "%s. The token belongs to another cluster, or to a restored one", refusal.Message).
		WithHint("if this server's cluster was restored: %s. %s", state.ReturnHint(cmp.Or(l.memberName(), "NAME")), l.leaveHint())
}

// errUnrelatedCluster rejects a token that replaces the member called replaced in a cluster to which this server never belonged.
func (l *Lifecycle) errUnrelatedCluster(replaced string) error {
	name := cmp.Or(l.memberName(), "NAME")
	return api.Errorf(api.AlreadyClustered, "This server has the data of member %q, but the token for %q belongs to another cluster", name, replaced).
		WithHint("use the token on the server that it was issued for, or get one from this server's own cluster: "+
			"incus cluster replace %s. %s", name, l.leaveHint())
}

// leaveHint says how this server can join another cluster.
func (l *Lifecycle) leaveHint() string {
	const giveUp = "To give up its data and join another cluster, first run "
	switch {
	case l.isOnlyMember():
		return "To join another cluster with its data, use a token from incus cluster add, with incus admin init or keep_data: true"
	case l.current.Excluded() == nil: // the server is here because its cluster has no quorum, or has been restored
		return giveUp + "incus admin cluster disable, or without a quorum incus admin cluster reset --force"
	}
	return giveUp + "incus admin cluster reset"
}

// fateAtJoin returns the fates for a join that replaces the database old. A join never deletes a volume, not even one that
// was created after vetJoin.
func fateAtJoin(old string, keepsData bool) func(localstore.Resource) localstore.Retention {
	return func(n localstore.Resource) localstore.Retention {
		switch {
		case n.Owner != old:
			return n.Retention
		case n.Kind == state.EntityVolume:
			return "" // only its record is deleted, unless it is adopted
		case keepsData && n.Done:
			return localstore.RetentionKeep
		}
		return n.Retention
	}
}

// Data lists the instances and volumes that have rows for the current or awaited member called name. With an empty name,
// it lists the resources on this host, with or without rows.
func (l *Lifecycle) Data(ctx context.Context, name string) (api.MemberData, error) {
	store, err := l.current.get()
	if err != nil {
		return api.MemberData{}, err
	}
	if name == "" {
		return l.cfg.Builder.LocalData(ctx)
	}
	view, err := store.Read(ctx)
	if err != nil {
		return api.MemberData{}, err
	}
	if m, ok := view.MemberByName(name); ok {
		return view.DataOf(m.ID), nil
	}
	for _, r := range view.AwaitedMembers() {
		if r.Name == name {
			return view.DataOf(r.ID), nil
		}
	}
	return api.MemberData{}, api.Errorf(api.MemberNotFound, "Failed to get member %q: Cluster member not found", name)
}

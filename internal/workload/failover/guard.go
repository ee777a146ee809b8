package failover

import (
	"context"
	"crypto/x509"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"incusd/internal/state"
	"incusd/internal/state/lease"
	"incusd/internal/workload/guard"
)

// status returns the last report about an instance. ok is false if the guard has no record of it.
func (o *Owner) status(id string) (s guard.Status, ok bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	s, ok = o.tracked[id]
	s.Remaining -= time.Since(o.reported)
	return s, ok
}

func (o *Owner) trackedIDs() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Collect(maps.Keys(o.tracked))
}

// shortest returns the shortest among a Timeout and those of the leases.
func (o *Owner) shortest(timeout lease.Timeout) lease.Timeout {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, s := range o.tracked {
		timeout = lease.Shorter(timeout, s.Timeout)
	}
	return timeout
}

// update describes some instances to the guard, and all those that it may not know: a new guard does not renew a fence before
// that. The caller holds o.updating.
func (o *Owner) update(ctx context.Context, view *state.View, instances []guard.Instance) (guard.Report, error) {
	u, err := o.envelope(view)
	if err != nil {
		return nil, err
	}
	// Before the links are listed, so that Plugged sends any link that the list lacks.
	instances = append(instances, o.track(instances)...)
	unfenceable := map[string]string{}
	for _, i := range instances {
		if row, ok := view.Lease(i.ID); ok || row.Owner != u.Member {
			i.Row, i.Stopped = &row, row.Owner != u.Member && o.cfg.Stopped(i.ID)
		}
		if i.Links, err = o.cfg.Links(i.ID); err != nil {
			i.Arm = false
			i.Shorten = false
			unfenceable[i.ID] = err.Error()
		}
		u.Instances = append(u.Instances, i)
	}
	begun := time.Now()
	if err := makeDir(o.cfg.Dir); err != nil {
		return nil, err
	}
	report, err := o.cfg.Guard.Update(ctx, u)
	if err != nil {
		o.forgetReports()
		return nil, err
	}
	recorded := maps.Clone(report)
	for id, problem := range unfenceable {
		s := report[id]
		s.Problem = problem
		if s.Fenced {
			report[id], recorded[id] = s, s
		} else if r, ok := view.Replication(id); ok && o.wantsArmed(view, r) { // the guard has no record of it
			report[id] = s
		}
	}
	o.record(recorded, begun)
	return report, nil
}

// track adds instances to o.tracked, and returns the other tracked ones that the guard may not know.
func (o *Owner) track(instances []guard.Instance) (unknown []guard.Instance) {
	o.mu.Lock()
	defer o.mu.Unlock()
	given := make(map[string]bool, len(instances))
	for _, i := range instances {
		given[i.ID] = true
		if _, ok := o.tracked[i.ID]; !ok {
			o.tracked[i.ID] = guard.Status{}
		}
	}
	for id, s := range o.tracked {
		if !s.Known && !given[id] {
			unknown = append(unknown, guard.Instance{ID: id})
		}
	}
	return unknown
}

// envelope returns an Update without instances.
func (o *Owner) envelope(view *state.View) (u guard.Update, err error) {
	own := o.cfg.Own()
	u.Member, u.Chain = o.cfg.Store.ID(), own.Certificate
	u.Timeout = view.FailoverTimeout()
	u.Shortest = o.shortest(u.Timeout)
	u.Floating = o.cfg.Floating(view, u.Member)
	if u.Key, err = x509.MarshalPKCS8PrivateKey(own.PrivateKey); err != nil {
		return u, fmt.Errorf("encode the server key: %w", err)
	}
	asked := readers(view)
	for _, m := range view.Members() {
		u.Peers = append(u.Peers, guard.Peer{
			ID: m.ID, Address: m.Address, IP: o.cfg.Names.Verified(m.Address), Fingerprint: m.Fingerprint, Former: m.Former,
			Mesh: meshAddress(view, m), Reader: slices.Contains(asked, m),
		})
	}
	return u, nil
}

// meshAddress returns where a member's daemon listens in the mesh; the zero value without one.
func meshAddress(view *state.View, m *state.Member) netip.AddrPort {
	_, text, _ := net.SplitHostPort(m.Address)
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil || !view.HasMesh() {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(state.MeshAddress(view.MeshPrefix(), m.Number), uint16(port))
}

func (o *Owner) record(report guard.Report, at time.Time) {
	o.mu.Lock()
	before := o.tracked
	o.tracked, o.reported = report, at
	renewed := false
	for id, old := range before {
		_, kept := report[id]
		renewed = renewed || !kept && isExpired(old)
	}
	for id, s := range report {
		switch old := before[id]; {
		case s.Remaining > 0 && old.Remaining <= 0 && s.Command.Verb != lease.Arm:
			renewed = true
		case !s.Allowed() && old.Known && old.Allowed() && s.Holder != "":
			o.cfg.Log.Warn("failover lease expired; the instance is fenced and frozen", "id", id)
		}
	}
	o.mu.Unlock()
	if renewed {
		o.cfg.OnRenewal()
	}
}

// forgetReports makes the next pass describe all instances, because the next guard may be a new one.
func (o *Owner) forgetReports() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for id, s := range o.tracked {
		s.Known = false
		o.tracked[id] = s
	}
}

func (o *Owner) disconnect() {
	defer o.updating.Lock("")()
	o.cfg.Guard.Disconnect()
}

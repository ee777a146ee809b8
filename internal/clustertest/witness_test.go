package clustertest_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/state"
)

// addWitness joins a new server as a witness.
func addWitness(c *clustertest.Cluster) *clustertest.Server {
	c.T.Helper()
	by, w := c.Leader(), c.AddServer()
	token, err := by.Client().CreateWitnessToken(c.Context(), w.Host)
	if err == nil {
		err = w.Join(c.Context(), token.String())
	}
	if err != nil {
		c.T.Fatal(err)
	}
	return w
}

// withWitness returns three voters: m1 and m2 with the pool "local", and the witness m3.
func withWitness(t *testing.T) (c *clustertest.Cluster, m1, m2, w *clustertest.Server) {
	c = withContainers(t, 2, unprepared)
	w = addWitness(c)
	withRoles(c, voters("m1", "m2", "m3"))
	return c, c.Servers()[0], c.Servers()[1], w
}

func awaitHostAsLeader(c *clustertest.Cluster) {
	c.T.Helper()
	c.Eventually("a host leads", func() error {
		if view := c.Leader().View(); view.IsWitness(view.Leader) {
			return errors.New("the witness leads")
		}
		return nil
	})
}

func requireReason(t *testing.T, what string, err error, want api.Reason) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: got %v, want %s", what, err, string(want))
	}
}

func TestWitnessHoldsNothingAndForwardsRequests(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T) {
		c, m1, m2, w := withWitness(t)
		ctx := c.Context()
		for _, s := range []*clustertest.Server{m1, m2} {
			must(t, w.Do(ctx, "POST", "/1.0/networks?target="+s.Host, api.NetworksPost{Name: "net0"}, nil))
		}
		overlay := api.NetworkPut{Config: api.ConfigMap{"bridge.mode": "overlay", "ipv4.address": "10.0.0.1/24", "ipv6.address": "none"}}
		must(t, w.Do(ctx, "POST", "/1.0/networks", api.NetworksPost{Name: "net0", NetworkPut: overlay}, nil))
		define(t, w, "other", m1, m2)
		mustCreate(t, w, "other")
		must(t, w.Do(ctx, "POST", customVolumes, api.StorageVolumesPost{Name: "data"}, nil))
		for n := range 4 {
			must(t, w.Run(ctx, "POST", "/1.0/instances", instanceOnOverlay(fmt.Sprint("c", n))))
		}
		for _, path := range []string{"/1.0/storage-pools/local/resources", "/1.0/networks/net0/leases", "/1.0/networks/net0/state"} {
			must(t, w.Do(ctx, "GET", path, nil, nil))
		}
		network, _ := w.View().Network(api.DefaultProject, "net0")
		requireOverlayInStep(c, network.ID, m1, m2)
		if pool := poolOn(t, w, "other", ""); pool.Status != api.EntityCreated || !slices.Equal(pool.Locations, []string{"m1", "m2"}) {
			t.Errorf("the pool is %s on %v", pool.Status, pool.Locations)
		}

		member, _, err := m1.Client().Member(ctx, "m3")
		must(t, err)
		must(t, m1.Do(ctx, "PUT", "/1.0/cluster/members/m3", member.ClusterMemberPut, nil))
		for _, by := range []*clustertest.Server{m1, w} {
			for _, r := range []struct {
				method, path string
				body         any
				want         api.Reason
			}{
				{"POST", "/1.0/instances?target=m3", emptyInstance("refused"), api.MemberWitness},
				{"POST", "/1.0/instances/c0?target=m3", api.InstancePost{Migration: true, Refresh: true}, api.MemberWitness},
				{"POST", "/1.0/storage-pools?target=m3", api.StoragePoolsPost{Name: "p", Driver: "dir"}, api.MemberWitness},
				{"POST", "/1.0/networks?target=m3", api.NetworksPost{Name: "n"}, api.MemberWitness},
				{"POST", customVolumes + "?target=m3", api.StorageVolumesPost{Name: "v"}, api.MemberWitness},
				{"GET", "/1.0/storage-pools/local?target=m3", nil, api.MemberWitness},
				{"GET", "/1.0/storage-pools/local/resources?target=m3", nil, api.MemberWitness},
				{"PATCH", "/1.0/cluster/members/m3", api.ClusterMemberPut{FailureDomain: "a", Roles: []string{"witness", "database", "database-client"}}, api.MemberWitness},
				{"PATCH", "/1.0/cluster/members/m3", api.ClusterMemberPut{FailureDomain: "a", Config: api.ConfigMap{"scheduler.instance": "all"}}, api.MemberWitness},
				{"PATCH", "/1.0/cluster/members/m3", api.ClusterMemberPut{FailureDomain: "a", Roles: []string{"database"}}, api.BadRequest},
				{"PATCH", "/1.0/cluster/members/m2", api.ClusterMemberPut{FailureDomain: "a", Roles: []string{"witness", "database"}}, api.BadRequest},
			} {
				requireReason(t, by.Host+": "+r.method+" "+r.path, by.Do(ctx, r.method, r.path, r.body, nil), r.want)
			}
		}
		must(t, w.Do(ctx, "DELETE", "/1.0/storage-pools/other", nil, nil))
		if things, instances := w.Hardware.Things(), w.View().InstancesOn(memberID(w, "m3")); len(things)+len(instances) > 0 {
			t.Errorf("the witness has %v and %d instances", things, len(instances))
		}
		c.RequireConverged()
	})
}

func TestTwoServersAndAWitnessSurviveTheLossOfAnyOne(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T) {
		c, _, _, _ := withWitness(t)
		for n, lost := range c.Servers() {
			lost.Kill()
			awaitHostAsLeader(c)
			requireOffline(t, c, c.Leader(), lost)
			for _, s := range c.Running() {
				must(t, s.Run(c.Context(), "POST", "/1.0/instances", emptyInstance(fmt.Sprintf("%s-%d", s.Host, n))))
				must(t, s.Do(c.Context(), "POST", customVolumes, api.StorageVolumesPost{Name: fmt.Sprintf("%s-%d", s.Host, n)}, nil))
			}
			lost.MustStart()
			c.RequireConverged()
		}
	})
}

func TestWitnessWithTheNewestLogLeadsAndHandsOver(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T) {
		c, m1, m2, w := withWitness(t)
		m2.Kill()
		must(t, m1.Do(c.Context(), "POST", "/1.0/profiles", api.ProfilesPost{Name: "newest"}, nil))
		m1.Kill()
		m2.MustStart()
		awaitHostAsLeader(c)
		must(t, w.Do(c.Context(), "GET", "/1.0/profiles/newest", nil, nil))
		if _, ok := m2.View().Profile(api.DefaultProject, "newest"); !ok {
			t.Error("m2 leads without the last write")
		}
	})
}

func TestWitnessIsNeitherTheLastMemberNorTheOnlyVoter(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		m1, w := c.Servers()[0], addWitness(c)
		mustCreate(t, w, "local") // in one step: there is one host
		m3 := c.AddServer()
		m3.MustJoin(w)
		withRoles(c, voters("m1", "m2", "m3"))
		must(t, remove(c.Context(), m3, m1.Host, false))
		withRolesOn(c, m3, map[string]string{"m2": state.RoleStandby, "m3": state.RoleVoter})
		for _, force := range []bool{false, true} {
			requireReason(t, "removal of the last host", remove(c.Context(), w, "m3", force), api.LastMember)
		}
		must(t, remove(c.Context(), m3, "m2", false))
	})
}

func TestReplacementOfAWitnessIsAWitness(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T) {
		c, m1, _, w := withWitness(t)
		w.Kill()
		requireOffline(t, c, m1, w)
		next, token := c.AddServer(), returnToken(m1, "m3")
		requireReason(t, "member_config", joinWith(next, token, source("local", "/mnt")), api.ConfigInvalid)
		must(t, next.Join(c.Context(), token))
		withRoles(c, voters("m1", "m2", "m3"))
		if !next.View().IsWitness(memberID(next, "m3")) || len(next.Hardware.Things()) > 0 {
			t.Errorf("the replacement is a host, with %v", next.Hardware.Things())
		}
	})
}

func TestBackupOfAWitnessRestoresAHostAndTheWitnessReturns(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T) {
		c, m1, m2, w := withWitness(t)
		backup, err := w.Backup(c.Context())
		must(t, err)
		restored := restoreWithout(c, w, m1, m2)
		other := c.AddServer()
		requireReason(t, "restore as the witness", other.Restore(c.Context(), backup, "m3", other.Address()), api.MemberWitness)
		w.MustStart()
		must(t, w.Join(c.Context(), returnToken(restored, "m3")))
		if !w.View().IsWitness(memberID(w, "m3")) || len(w.View().AwaitedMembers()) != 1 {
			t.Error("m3 has not returned as a witness")
		}
	})
}

func TestClusterIsRecoveredOnItsWitness(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T) {
		c, m1, m2, w := withWitness(t)
		launchOn(m1, "c1")
		c.RequireConverged()
		for _, s := range c.Servers() {
			s.Kill()
		}
		must(t, w.Recover(c.Context(), true, nil))
		w.MustStart()
		token := returnToken(w, "m1")
		must(t, remove(c.Context(), w, m2.Host, true))
		requireReason(t, "removal of the last host", remove(c.Context(), w, "m1", true), api.LastMember)
		m1.MustStart()
		must(t, m1.Join(c.Context(), token))
		withRolesOn(c, m1, map[string]string{"m1": state.RoleVoter, "m3": state.RoleStandby})
		if got := memberOf(t, w, "c1"); got != "m1" {
			t.Errorf("c1 is on %q", got)
		}
	})
}

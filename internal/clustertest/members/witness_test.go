package members_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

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

//test:quick
func TestWitnessHoldsNothingAndForwardsRequests(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c, m1, m2, w := fixture.NewClusterWithWitness(t)
		ctx := c.Context()
		for _, s := range []*clustertest.Server{m1, m2} {
			fixture.Must(t, w.Do(ctx, "POST", "/1.0/networks?target="+s.Host, api.NetworksPost{Name: "net0"}, nil))
		}
		fixture.Must(t, fixture.SetConfig(w, "cluster.mesh", "false"))
		overlay := api.NetworkPut{Config: api.ConfigMap{"bridge.mode": "overlay", "ipv4.address": "10.0.0.1/24", "ipv6.address": "none"}}
		fixture.Must(t, w.Do(ctx, "POST", "/1.0/networks", api.NetworksPost{Name: "net0", NetworkPut: overlay}, nil))
		fixture.DefinePool(t, w, "other", m1, m2)
		fixture.MustCreatePool(t, w, "other")
		fixture.Must(t, w.Do(ctx, "POST", fixture.CustomVolumes, api.StorageVolumesPost{Name: "data"}, nil))
		for n := range 4 {
			fixture.Must(t, w.Run(ctx, "POST", "/1.0/instances", fixture.InstanceOnOverlay(fmt.Sprint("c", n))))
		}
		for _, path := range []string{"/1.0/storage-pools/local/resources", "/1.0/networks/net0/leases", "/1.0/networks/net0/state"} {
			fixture.Must(t, w.Do(ctx, "GET", path, nil, nil))
		}
		network, _ := w.View().Network(api.DefaultProject, "net0")
		fixture.RequireOverlayConverged(c, network.ID, m1, m2)
		if pool := fixture.PoolOn(t, w, "other", ""); pool.Status != api.EntityCreated ||
			!slices.Equal(pool.Locations, []string{"m1", "m2"}) {
			t.Errorf("the pool is %s on %v", pool.Status, pool.Locations)
		}

		member, _, err := m1.Client().Member(ctx, "m3")
		fixture.Must(t, err)
		fixture.Must(t, m1.Do(ctx, "PUT", "/1.0/cluster/members/m3", member.ClusterMemberPut, nil))
		for _, by := range []*clustertest.Server{m1, w} {
			for _, r := range []struct {
				method, path string
				body         any
				want         api.Reason
			}{
				{"POST", "/1.0/instances?target=m3", fixture.EmptyInstance("refused"), api.MemberWitness},
				{"POST", "/1.0/instances/c0?target=m3", api.InstancePost{Migration: true, Refresh: true}, api.MemberWitness},
				{"POST", "/1.0/storage-pools?target=m3", api.StoragePoolsPost{Name: "p", Driver: "dir"}, api.MemberWitness},
				{"POST", "/1.0/networks?target=m3", api.NetworksPost{Name: "n"}, api.MemberWitness},
				{"POST", fixture.CustomVolumes + "?target=m3", api.StorageVolumesPost{Name: "v"}, api.MemberWitness},
				{"GET", "/1.0/storage-pools/local?target=m3", nil, api.MemberWitness},
				{"GET", "/1.0/storage-pools/local/resources?target=m3", nil, api.MemberWitness},
				{
					"PATCH",
					"/1.0/cluster/members/m3",
					api.ClusterMemberPut{FailureDomain: "a", Roles: []string{"witness", "database", "database-client"}},
					api.MemberWitness,
				},
				{
					"PATCH",
					"/1.0/cluster/members/m3",
					api.ClusterMemberPut{FailureDomain: "a", Config: api.ConfigMap{"scheduler.instance": "all"}},
					api.MemberWitness,
				},
				{"PATCH", "/1.0/cluster/members/m3", api.ClusterMemberPut{FailureDomain: "a", Roles: []string{"database"}}, api.BadRequest},
				{
					"PATCH",
					"/1.0/cluster/members/m2",
					api.ClusterMemberPut{FailureDomain: "a", Roles: []string{"witness", "database"}},
					api.BadRequest,
				},
			} {
				requireReason(t, by.Host+": "+r.method+" "+r.path, by.Do(ctx, r.method, r.path, r.body, nil), r.want)
			}
		}
		fixture.Must(t, w.Do(ctx, "DELETE", "/1.0/storage-pools/other", nil, nil))
		if things, instances := w.Hardware.Things(), w.View().InstancesOn(fixture.MemberID(w, "m3")); len(things)+len(instances) > 0 {
			t.Errorf("the witness has %v and %d instances", things, len(instances))
		}
		c.RequireConverged()
	})
}

func TestTwoServersAndAWitnessSurviveTheLossOfAnyOne(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c, _, _, _ := fixture.NewClusterWithWitness(t)
		for n, lost := range c.Servers() {
			lost.Kill()
			awaitHostAsLeader(c)
			fixture.RequireOffline(t, c, c.Leader(), lost)
			for _, s := range c.Running() {
				fixture.Must(t, s.Run(c.Context(), "POST", "/1.0/instances", fixture.EmptyInstance(fmt.Sprintf("%s-%d", s.Host, n))))
				post := api.StorageVolumesPost{Name: fmt.Sprintf("%s-%d", s.Host, n)}
				fixture.Must(t, s.Do(c.Context(), "POST", fixture.CustomVolumes, post, nil))
			}
			lost.MustStart()
			c.RequireConverged()
		}
	})
}

func TestWitnessWithTheNewestLogLeadsAndHandsOver(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c, m1, m2, w := fixture.NewClusterWithWitness(t)
		m2.Kill()
		fixture.Must(t, m1.Do(c.Context(), "POST", "/1.0/profiles", api.ProfilesPost{Name: "newest"}, nil))
		m1.Kill()
		m2.MustStart()
		awaitHostAsLeader(c)
		fixture.Must(t, w.Do(c.Context(), "GET", "/1.0/profiles/newest", nil, nil))
		if _, ok := m2.StaleView().Profile(api.DefaultProject, "newest"); !ok {
			t.Error("m2 leads without the last write")
		}
	})
}

func TestWitnessIsNeitherTheLastMemberNorTheOnlyVoter(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		m1, w := c.Servers()[0], fixture.AddWitness(c)
		fixture.MustCreatePool(t, w, "local") // in one step: there is one host
		m3 := c.AddServer()
		m3.MustJoin(w)
		fixture.AwaitRoles(c, fixture.Voters("m1", "m2", "m3"))
		fixture.Must(t, fixture.RemoveMember(c.Context(), m3, m1.Host, false))
		fixture.AwaitRolesOn(c, m3, map[string]string{"m2": state.RoleStandby, "m3": state.RoleVoter})
		for _, force := range []bool{false, true} {
			requireReason(t, "removal of the last host", fixture.RemoveMember(c.Context(), w, "m3", force), api.LastMember)
		}
		fixture.Must(t, fixture.RemoveMember(c.Context(), m3, "m2", false))
	})
}

func TestReplacementOfAWitnessIsAWitness(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c, m1, _, w := fixture.NewClusterWithWitness(t)
		w.Kill()
		fixture.RequireOffline(t, c, m1, w)
		next, token := c.AddServer(), fixture.ReplacementToken(m1, "m3")
		requireReason(t, "member_config", fixture.JoinWith(next, token, fixture.PoolSource("local", "/mnt")), api.ConfigInvalid)
		fixture.Must(t, next.Join(c.Context(), token))
		fixture.AwaitRoles(c, fixture.Voters("m1", "m2", "m3"))
		if !next.View().IsWitness(fixture.MemberID(next, "m3")) || len(next.Hardware.Things()) > 0 {
			t.Errorf("the replacement is a host, with %v", next.Hardware.Things())
		}
	})
}

//test:quick
func TestBackupOfAWitnessRestoresAHostAndTheWitnessReturns(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c, m1, m2, w := fixture.NewClusterWithWitness(t)
		backup, err := w.Backup(c.Context())
		fixture.Must(t, err)
		restored := fixture.RestoreWithout(c, w, m1, m2)
		other := c.AddServer()
		requireReason(t, "restore as the witness", other.Restore(c.Context(), backup, "m3", other.Address()), api.MemberWitness)
		w.MustStart()
		fixture.Must(t, w.Join(c.Context(), fixture.ReplacementToken(restored, "m3")))
		if !w.View().IsWitness(fixture.MemberID(w, "m3")) || len(w.View().AwaitedMembers()) != 1 {
			t.Error("m3 has not returned as a witness")
		}
	})
}

//test:quick
func TestClusterIsRecoveredOnItsWitness(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c, m1, m2, w := fixture.NewClusterWithWitness(t)
		fixture.LaunchOn(m1, "c1")
		c.RequireConverged()
		for _, s := range c.Servers() {
			s.Kill()
		}
		fixture.Must(t, w.Recover(c.Context(), true, nil))
		w.MustStart()
		token := fixture.ReplacementToken(w, "m1")
		fixture.Must(t, fixture.RemoveMember(c.Context(), w, m2.Host, true))
		requireReason(t, "removal of the last host", fixture.RemoveMember(c.Context(), w, "m1", true), api.LastMember)
		m1.MustStart()
		fixture.Must(t, m1.Join(c.Context(), token))
		fixture.AwaitRolesOn(c, m1, map[string]string{"m1": state.RoleVoter, "m3": state.RoleStandby})
		if got := fixture.InstanceLocation(t, w, "c1"); got != "m1" {
			t.Errorf("c1 is on %q", got)
		}
	})
}

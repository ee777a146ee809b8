package members_test

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

func TestMeshIsRefusedWithAllObstaclesAndNothingChanges(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		leader := c.Leader()
		away := c.Servers()[0]
		if away == leader {
			away = c.Servers()[1]
		}
		away.Stop()
		err := leader.Do(c.Context(), "PATCH", "/1.0", api.ServerPut{Config: api.ConfigMap{state.MeshEnabled: "true", "user.a": "b"}}, nil)
		requireReason(t, "enabling the mesh", err, api.ConfigInvalid)
		for _, s := range c.Servers() {
			want := s.Host + ": The kernel has no WireGuard"
			if s == away {
				want = s.Host + " cannot be checked"
			}
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("the error lacks %q: %v", want, err)
			}
		}
		view := leader.View()
		if self, _ := view.Member(view.Leader); view.HasMesh() || view.Config()["user.a"] != "" || self.MeshKeys.Key != "" {
			t.Errorf("the configuration is %v, and the keys are %v", view.Config(), self.MeshKeys)
		}
		err = leader.Do(c.Context(), "POST", "/1.0/cluster/members", api.ClusterMembersPost{ServerName: "far", MeshEndpoint: "203.0.113.7"}, nil)
		requireReason(t, "an endpoint without a mesh", err, api.BadRequest)
	})
}

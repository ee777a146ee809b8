package backups

import (
	"testing"
	"time"

	"incusd/api"
)

func TestRestrictedClientSeesOnlyThisClustersBackupsOfItsProject(t *testing.T) {
	tenantOf := func(own string) Caller {
		return Caller{Project: own, Restricted: true, MayUse: func(project string) error {
			if project != own {
				return api.NotAuthorized
			}
			return nil
		}}
	}
	for _, test := range []struct {
		name             string
		caller           Caller
		permission, want string
		// tags are added to the backup 0.
		tags string
	}{
		{"own project", tenantOf("shop"), "allow", "0123", ""},
		{"without permission", tenantOf("shop"), "", "", ""},
		{"another project", tenantOf("default"), "allow", "", ""},
		{"earlier project of that name", tenantOf("shop"), "allow", "123", "project=shop project-id=deleted"},
		{"another cluster", tenantOf("shop"), "allow", "123", "cluster=other"},
		{"administrator", Caller{}, "", "0123", "cluster=other"},
	} {
		s := newScenario(func(s *scenario) {
			s.restrict(test.permission)
			s.tag(test.tags, 0)
		})
		service, got := New(Config{}), ""
		service.cfg.Now = func() time.Time { return s.now }
		for _, b := range service.visible(s.View(t), s.repository, test.caller, s.backups) {
			got += b.ID
		}
		if got != test.want {
			t.Errorf("%s: sees %q, want %q", test.name, got, test.want)
		}
	}
}

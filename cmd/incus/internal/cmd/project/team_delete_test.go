package project

import (
	"testing"

	"incusd/api"
)

func TestRenamedTeamOwnsItsNetwork(t *testing.T) {
	listing := func(name string) api.Project {
		config := api.ConfigMap{"restricted": "true", "restricted.networks.access": "shopnet"}
		return api.Project{Name: name, ProjectPut: api.ProjectPut{Config: config}}
	}
	network := api.Network{Name: "shopnet", NetworkPut: api.NetworkPut{Description: teamDescription("shop")}}
	shop, store := listing("shop"), listing("store")
	for name, c := range map[string]struct {
		teamDeletion
		want bool
	}{
		"the team":                    {teamDeletion{name: "shop", project: &shop}, true},
		"after its project is gone":   {teamDeletion{name: "shop"}, true},
		"by its new name":             {teamDeletion{name: "store", project: &store}, true},
		"by its former name":          {teamDeletion{name: "shop", others: []api.Project{store}}, false},
		"a project that shares it":    {teamDeletion{name: "store", project: &store, others: []api.Project{shop}}, false},
		"a project that has no claim": {teamDeletion{name: "blog", project: &api.Project{Name: "blog"}}, false},
	} {
		if got := c.owns(network); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

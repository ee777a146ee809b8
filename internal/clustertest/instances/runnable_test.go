package instances_test

import (
	"fmt"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
)

func TestLaunchAvoidsMembersThatCouldNotStartTheContainer(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
		m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		m1.Containers.SetMissing("memory", "lan0")
		m2.Containers.SetMissing("memory", "lan0")
		profile := api.ProfilesPost{Name: "small"}
		profile.Config = api.ConfigMap{"limits.memory": "128MiB"}
		fixture.Must(t, m1.Do(c.Context(), "POST", "/1.0/profiles", profile, nil))
		fixture.LaunchOn(m3, "plain") // by the number of instances, the others would win

		for name, change := range map[string]func(*api.InstancesPost){
			"limit":   func(post *api.InstancesPost) { post.Config = profile.Config },
			"profile": func(post *api.InstancesPost) { post.Profiles = []string{"small"} },
			"type":    func(post *api.InstancesPost) { post.InstanceType = "m1" },
			"parent": func(post *api.InstancesPost) {
				post.Devices["eth0"] = api.ConfigMap{"type": "nic", "nictype": "macvlan", "parent": "lan0"}
			},
			"stopped": func(post *api.InstancesPost) {
				post.Start, post.Config = false, api.ConfigMap{"limits.memory": "128MiB", "security.protection.start": "true"}
			},
			"group": func(post *api.InstancesPost) {
				post.Config = api.ConfigMap{"limits.memory": "128MiB", "placement.group": "web"}
			},
		} {
			for _, via := range c.Servers() {
				post := fixture.EmptyInstance(fmt.Sprint(name, "-", via.Host))
				change(&post)
				fixture.Must(t, via.Run(c.Context(), "POST", "/1.0/instances", post))
				if got := fixture.InstanceLocation(t, via, post.Name); got != "m3" {
					t.Errorf("%s is on %s", post.Name, got)
				}
			}
		}

		m3.Containers.SetMissing("memory")
		post := fixture.EmptyInstance("nowhere")
		post.Config = profile.Config
		fixture.RequireMentions(t, m1.Run(c.Context(), "POST", "/1.0/instances", post), "cannot limit memory")
	})
}

package moves_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
)

func TestEvacuationPlanAsksEachTargetAboutManyInstancesAtOnce(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		const count = 40
		c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
		m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		for n := range count {
			post := fixture.EmptyInstance(fmt.Sprint("c", n))
			delete(post.Devices, "eth0")
			fixture.Must(t, m2.Run(c.Context(), "POST", "/1.0/instances?target=m2", post))
		}
		plan := func() (byTarget map[string]int, steps []api.ClusterEvacuationStep) {
			before := m1.Hardware.PoolQueries.Load() + m3.Hardware.PoolQueries.Load()
			fixture.Must(t, m2.Do(c.Context(), "GET", "/internal/cluster/members/m2/evacuation", nil, &steps))
			if queries := m1.Hardware.PoolQueries.Load() + m3.Hardware.PoolQueries.Load() - before; queries > count/4 {
				t.Errorf("the targets have queried their pools %d times", queries)
			}
			byTarget = map[string]int{}
			for _, step := range steps {
				byTarget[step.Target]++
			}
			return byTarget, steps
		}
		if byTarget, _ := plan(); byTarget["m1"] != count/2 || byTarget["m3"] != count/2 {
			t.Errorf("the plan moves %v", byTarget)
		}
		m1.Containers.SetPoolError(errors.New("the disk is gone"))
		byTarget, steps := plan()
		if byTarget["m3"] != count || !strings.Contains(fmt.Sprint(steps[count-1].Excluded), "the disk is gone") {
			t.Errorf("with a target that refuses, the plan is %+v", steps)
		}
	})
}

package rollouts_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/hooks"
	"incusd/internal/host/restic"
	"incusd/internal/workload/evacuation"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/moves"
)

// slowBackups adds a repository whose backups of instances take a while.
func (c *cluster) slowBackups(duration time.Duration, schedule string) (begun *atomic.Int32) {
	post := api.BackupRepositoriesPost{Name: "offsite"}
	post.Connection = api.BackupConnection{URL: "rest:https://backup.example/c", Password: "pw"}
	post.Config = api.ConfigMap{api.RepositoryDefaultSchedule: schedule}
	client := c.Leader().Client()
	defer client.Close()
	c.must(client.AddBackupRepository(c.Context(), post))
	c.Advance(10 * time.Second) // the backup of the cluster state
	begun = new(atomic.Int32)
	c.Restic.SetHook(func(ctx context.Context, method string, _ restic.Repository) error {
		if method == "Backup" {
			begun.Add(1)
			wait.Sleep(ctx, duration)
		}
		return nil
	})
	return begun
}

// backUp starts a backup, and returns the function that waits for its result.
func (c *cluster) backUp(member, id string) (result func() error) {
	client := c.host(member).Client()
	op, err := client.CreateOffsiteBackup(c.Context(), "offsite", id)
	c.must(err)
	return c.inBackground(func() error {
		defer client.Close()
		_, err := client.Wait(c.ctx, op, nil)
		return err
	})
}

func (c *cluster) inBackground(work func() error) (result func() error) {
	done := make(chan error, 1)
	c.tasks.Go(func() { done <- work() })
	return func() error { return <-done }
}

// export starts an export that keeps an instance busy for a while.
func (c *cluster) export(member, name string, duration time.Duration) (result func() error) {
	return c.exportVia(member, member, name, duration)
}

func (c *cluster) exportVia(via, member, name string, duration time.Duration) (result func() error) {
	c.host(member).Containers.FailOn(func(action, _ string) error {
		if action == "capture" {
			wait.Sleep(c.ctx, duration)
		}
		return nil
	})
	client := c.host(via).Client()
	result = c.inBackground(func() error {
		defer client.Close()
		return client.ExportInstance(c.ctx, name, api.InstanceBackupsPost{}, io.Discard)
	})
	time.Sleep(time.Second)
	return result
}

// relayExport starts the export of a new instance on m3 through another member.
func (c *cluster) relayExport(via string, duration time.Duration) (result func() error) {
	c.launch("far", "m3")
	return c.exportVia(via, "m3", "far", duration)
}

// delayAt lets every member spend 15 seconds at a failpoint.
func (c *cluster) delayAt(point string) {
	delay := func(_ *host, reached string) error {
		if reached == point {
			time.Sleep(15 * time.Second)
		}
		return nil
	}
	c.onFailpoint.Store(&delay)
}

func patient(post api.RolloutPost) api.RolloutPost {
	post.Timeout = "2m"
	return post
}

const rarely = "0 0 29 2 *"

//test:long
func TestTurnWaitsForRunningWork(t *testing.T) {
	backup := func(request func(*cluster) api.RolloutPost, downed string) func(*cluster) {
		return func(c *cluster) {
			c.slowBackups(20*time.Second, rarely)
			result := c.backUp("m2", c.launch("a", "m2"))
			post := request(c)
			fixture.RequireMentions(c.t, fmt.Errorf("%s", c.plan(post).Notes), "The turn of m2 waits for its running work")
			c.start(post)
			c.awaitWaiting("waiting up to 30s for running work: Backing up to a repository (instances/a)")
			c.requireDowned("")
			c.must(result())
			c.awaitFinish(downed)
		}
	}
	duringEvacuation := func(config ...string) func(*cluster) {
		return func(c *cluster) {
			c.launch("a", "m2", config...)
			c.launch("b", "m2")
			reached := c.holdAt(evacuation.PointBegun, "m2", api.RolloutStepEvacuate)
			c.start(patient(reboot("m2")))
			release := reached()
			result := c.export("m2", "a", 80*time.Second)
			release(nil)
			c.awaitWaiting("running work: Exporting (instances/a/backups)")
			c.awaitFinish("m2")
			c.must(result())
			c.requireLayout("m1:; m2: a* b*; m3:")
		}
	}
	copying := func(source, target, work string) func(*cluster) {
		return func(c *cluster) {
			c.launch("a", source)
			c.delayAt(instances.PointFrozenForCopy)
			post := api.InstancesPost{Name: "b", Source: api.InstanceSource{Type: "copy", Source: "a"}}
			result := c.inBackground(func() error { return c.Leader().Run(c.ctx, "POST", "/1.0/instances?target="+target, post) })
			time.Sleep(time.Second)
			c.start(reboot("m2"))
			c.awaitWaiting("running work: " + work)
			c.requireDowned("")
			c.must(result())
			c.awaitFinish("m2")
		}
	}
	withEach(t, 3, map[string]func(*cluster){
		"copy on the member":          copying("m2", "m2", "Creating instance"),
		"outgoing copy":               copying("m2", "m3", "Sending a copy"),
		"incoming copy":               copying("m3", "m2", "Creating instance"),
		"backup before a reboot":      backup(func(*cluster) api.RolloutPost { return reboot("m2") }, "m2"),
		"backup before an upgrade":    backup(func(c *cluster) api.RolloutPost { return c.upgrade(newVersion) }, "m2 m3 m1"),
		"export during an evacuation": duringEvacuation(),
		"export before a stop":        duringEvacuation("cluster.evacuate", "stop"),
		"backup just before the hook": func(c *cluster) {
			c.slowBackups(20*time.Second, rarely)
			id := c.launch("a", "m2", "cluster.evacuate", "stop")
			reached := c.holdAt(recorded, "m2", api.RolloutStepReboot)
			c.start(reboot("m2"))
			release := reached()
			result := c.backUp("m2", id)
			release(nil)
			c.must(result())
			c.awaitFinish("m2")
		},
		"export before the return": func(c *cluster) {
			c.excludeFromPlacement("m1")
			c.launch("a", "m2")
			release := c.startUntil(patient(reboot("m2")), "m2", api.RolloutStepReplicas)
			result := c.export("m3", "a", 90*time.Second)
			release()
			c.awaitWaiting("running work: an operation on")
			c.awaitFinish("m2")
			c.must(result())
			c.requireLayout("m1:; m2: a*; m3:")
		},
		"relayed export": func(c *cluster) {
			result := c.relayExport("m2", 25*time.Second)
			c.start(reboot("m2"))
			c.awaitWaiting("running work: Relaying a transfer (instances/far/backups)")
			c.must(result())
			c.awaitFinish("m2")
		},
		"incoming move": func(c *cluster) {
			c.launch("a", "m3")
			c.delayAt(moves.PointPrecopied)
			result := c.inBackground(func() error {
				return c.Leader().Run(c.ctx, "POST", "/1.0/instances/a?target=m2", api.InstancePost{Migration: true, Refresh: true})
			})
			c.start(c.upgrade(newVersion))
			c.awaitWaiting(`Receiving the instance "a"`)
			c.must(result())
			c.awaitFinish("m2 m3 m1")
		},
	})
}

func TestWorkCannotBlockARolloutForEver(t *testing.T) {
	withEach(t, 3, map[string]func(*cluster){
		"resume interrupts an export": func(c *cluster) {
			c.launch("a", "m2")
			result := c.export("m2", "a", 45*time.Second)
			c.start(reboot("m2"))
			c.awaitPause("has waited for 30s for running work: Exporting", "accept that the rollout interrupts")
			c.requireLayout("m1:; m2: a*; m3:")
			c.control(api.RolloutResume)
			c.awaitFinish("m2")
			if result() == nil {
				c.t.Error("the interrupted export has succeeded")
			}
		},
		"a schedule is passed over": func(c *cluster) {
			begun := c.slowBackups(time.Hour, "* * * * *")
			c.launch("a", "m2")
			for begun.Load() == 0 {
				c.Advance(5 * time.Second)
			}
			c.start(reboot("m2"))
			c.awaitWaiting(`Scheduled backup of the instance "a"`)
			c.awaitFinish("m2")
		},
		"a schedule that is passed over does not doom other work": func(c *cluster) {
			begun := c.slowBackups(time.Hour, "* * * * *")
			c.launch("a", "m2")
			for begun.Load() == 0 {
				c.Advance(5 * time.Second)
			}
			release := c.startUntil(reboot("m2"), "m2", api.RolloutStepReplicas)
			result := c.relayExport("m2", 10*time.Second)
			release()
			c.must(result())
			c.awaitFinish("m2")
		},
	})
}

func TestPlanListsTheHooksOfItsAction(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.host("m2").Hooks.Set(hooks.BeforeReboot, func(hooks.Run) int { return 0 })
		for want, post := range map[string]api.RolloutPost{"before-reboot reboot": reboot(), "upgrade": c.upgrade(newVersion)} {
			c.must(fixture.CheckEqual(strings.Join(c.plan(post).Members[0].Hooks, " "), want))
		}
		c.host("m2").Hooks.Set("before-reboot.sh", func(hooks.Run) int { return 0 })
		c.must(fixture.CheckEqual(strings.Join(c.plan(reboot()).Members[0].IgnoredFiles, " "), "before-reboot.sh"))
	})
}

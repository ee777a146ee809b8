package hosts

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"incusd/api"
	"incusd/test/internal/hookenv"
)

// rollingReboot reboots all members while the users work. If there are faults, one of them hits a member before or after one of
// the reboots. Each member must reboot once, and the rollout must finish.
func rollingReboot(faults ...func(*chaos, *machine) (heal func())) func(*chaos, *database) {
	return func(c *chaos, db *database) {
		c.startRollout()
		unlucky := c.rng.IntN(len(c.members))
		var rebooted []*machine
		for len(rebooted) < len(c.members) {
			if len(faults) > 0 && len(rebooted) == unlucky {
				c.pause(0, 5*time.Second)
				c.briefly(pick(c.rng, faults)(c, c.involved(db)))
			}
			m := c.awaitRebootRequest()
			if slices.Contains(rebooted, m) {
				c.violated("%s is rebooted twice", m.name)
			}
			rebooted = append(rebooted, m)
			c.reboot(m)
		}
		c.require("the rollout finishes", func() error {
			if r := c.tendRollout(); r.Status != api.RolloutFinished {
				return fmt.Errorf("it is %+v", r)
			}
			return nil
		})
		for _, m := range c.members {
			if m.hooks.Requested(hookenv.Reboot) {
				c.violated("%s is rebooted twice", m.name)
			}
		}
		c.evacuated.Store(nil)
	}
}

// startRollout starts a reboot, after the end of a user's evacuation. The users start no further one, since they would restore
// the member before its reboot.
func (c *chaos) startRollout() {
	c.require("the users' evacuation ends", func() error {
		if !c.evacuated.CompareAndSwap(nil, c.members[0]) {
			return errors.New("it has not")
		}
		return nil
	})
	// A user may have stopped a database, or left a copy that cannot move.
	const post = `{"action": "reboot", "allow_outage": true, "settle": "1s"}`
	c.require("the rollout starts", func() error {
		_, err := c.runLogged("admin", c.responsive(), "query", "-X", "POST", "-d", post, "/1.0/cluster/rollout")
		if err != nil && c.tendRollout().Status == api.RolloutRunning { // its answer was lost
			return nil
		}
		return err
	})
}

// tendRollout returns the rollout; the zero value if the member does not answer. It resumes a paused one, because a user's
// operation or a fault may make an evacuation fail.
func (c *chaos) tendRollout() (r api.Rollout) {
	_ = c.query(c.responsive(), &r, "cluster", "rollout", "show", "--format", "json")
	if r.Status == api.RolloutPaused {
		c.logf("the rollout is paused: %s", r.Reason)
		if r.Reason == "" || r.Hint == "" {
			c.violated("the rollout is paused without a reason and a hint: %+v", r)
		}
		_, _ = c.runLogged("admin", c.responsive(), "cluster", "rollout", "resume") // repeated while it is paused
	}
	return r
}

func (c *chaos) awaitRebootRequest() (due *machine) {
	c.require("the rollout reboots a member", func() error {
		for _, due = range c.members {
			if due.hooks.Requested(hookenv.Reboot) {
				return nil
			}
		}
		return fmt.Errorf("it is %+v", c.tendRollout())
	})
	return due
}

// reboot shuts a member down cleanly, and boots it. No other member may ask for its reboot meanwhile.
func (c *chaos) reboot(m *machine) {
	c.logf("%s reboots", m.name)
	if _, err := c.runLogged("admin", m, "admin", "shutdown"); err != nil {
		c.violated("the shutdown of %s has failed: %v", m.name, err)
	}
	m.stop()
	m.powerOff(false)
	c.pause(0, 5*time.Second)
	for _, other := range c.members {
		if other.hooks.Requested(hookenv.Reboot) {
			c.violated("%s asks for its reboot while %s is down", other.name, m.name)
		}
	}
	c.logf("%s boots", m.name)
	m.powerOn()
}

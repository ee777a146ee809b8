package rollouts_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

func (h *host) packages() []string {
	files, _ := filepath.Glob(filepath.Join(h.Dir(), "rollout/packages/*")) // the pattern is valid
	return files
}

func (c *cluster) requireNoPackages() {
	c.t.Helper()
	c.Eventually("the packages are deleted", func() error {
		for _, h := range c.all() {
			if files := h.packages(); len(files) > 0 {
				return fmt.Errorf("%s keeps %q", h.Host, files)
			}
		}
		return nil
	})
}

func (c *cluster) requireBuilds(want string) {
	c.t.Helper()
	for _, h := range c.all() {
		if got := h.Hooks.Describe().Build; got != want {
			c.t.Errorf("%s runs version %s, want %s", h.Host, got, want)
		}
	}
}

func TestUpgradeRestartsNoContainerAndLeavesABackupButNoPackage(t *testing.T) {
	withCluster(t, 4, func(c *cluster) {
		id := c.launchProtected("db", "m2")
		before, _ := c.host("m2").Containers.State(id)
		c.onHook = func(h *host) {
			view := c.newest()
			if m, _ := view.MemberByName(h.Host); view.IsVoter(m.ID) {
				c.t.Errorf("%s installs the package while it has a vote", h.Host)
			}
		}
		post := c.upgrade(newVersion)
		post.Timeout = "2m"
		c.start(post)
		r := c.awaitFinish("m4 m2 m3 m1")
		c.requireBuilds(newVersion)
		if after, _ := c.host("m2").Containers.State(id); after.PID != before.PID || after.Status != api.Running || r.Held {
			c.t.Errorf("db was %+v and is %+v; the rollout is %+v", before, after, r)
		}
		c.requireNoPackages()
		backup, err := os.ReadFile(strings.TrimPrefix(r.Backup, "m1:"))
		c.must(err)
		fixture.RequireMentions(c.t, c.tryStart(c.upgrade(newVersion)), "No member needs this rollout")

		for _, h := range c.all() {
			h.cutPower()
		}
		fresh := c.AddServer()
		c.must(fresh.Restore(c.Context(), backup, "m1", fresh.Address()))
	})
}

func TestHeldUpgradeCanBeRolledBackUntilItIsFinished(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		requireHeld := func(want bool) {
			c.t.Helper()
			if held, found := c.shown().Held, fixture.FindingCodes(c.t, c.Leader())["format_held"]; held != want || found != want {
				c.t.Fatalf("the format is held: %t, and the doctor reports that: %t", held, found)
			}
		}
		post := c.upgrade(newVersion)
		post.Hold = true
		c.start(post)
		c.awaitStatus(api.RolloutFinished)
		requireHeld(true)
		c.start(c.upgrade(oldVersion))
		c.awaitStatus(api.RolloutFinished)
		c.requireBuilds(oldVersion)
		requireHeld(false)

		post = c.upgrade(newVersion)
		release := c.startUntil(post, c.plan(post).Members[0].Name, api.RolloutStepInstall)
		c.control(api.RolloutPause)
		release()
		requireHeld(true)
		fixture.RequireMentions(c.t, c.tryControl(api.RolloutStatePost{Action: api.RolloutFinish}), "has not passed its last gate")
		c.control(api.RolloutCancel)
		c.awaitStatus(api.RolloutCanceled)
		requireHeld(true)
		c.requireNoPackages()
		c.control(api.RolloutFinish)
		requireHeld(false)
	})
}

func TestBadPackageIsRefusedBeforeAnyMemberIsTouched(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		intact := packageFile(newVersion)
		for refusal, file := range map[string][]byte{
			"not a Debian package":              []byte("#!/bin/sh\n"),
			"truncated":                         intact[:len(intact)-1500],
			`is "nginx", and not incusd`:        packageFile(newVersion, "Package", "nginx"),
			"does not declare its store format": packageFile(newVersion, "Store-Format", ""),
		} {
			fixture.RequireMentions(c.t, errorOf(c.upload(file)), refusal)
		}
		c.requireNoPackages()
		foreign, older := c.upgrade(newVersion, "Architecture", "arm64"), fmt.Sprint(state.CommandVersion-1)
		fixture.RequireMentions(c.t, c.tryStart(foreign), "no package is for its architecture amd64")
		fixture.RequireMentions(c.t, c.tryStart(c.upgrade("0.9", "Store-Format", older)), "opens the store up to format "+older)
		mixed := c.upgrade("1.2.0")
		mixed.Packages = append(mixed.Packages, foreign.Packages...)
		fixture.RequireMentions(c.t, c.tryStart(mixed), "different versions")
		c.host("m3").Hooks.SetProgramSpace(1 << 20)
		fixture.RequireMentions(c.t, c.tryStart(c.upgrade(newVersion, "Installed-Size", "2048")), "On m3", "has room for")
		c.requireDowned("")
	})
}

func TestDamagedCopyOfThePackageIsNeverInstalled(t *testing.T) {
	damage := func(c *cluster, member string) {
		c.must(os.WriteFile(c.host(member).packages()[0], packageFile("6.6.6"), 0o600))
	}
	withEach(t, 3, map[string]func(*cluster){
		"and another member has an intact one": func(c *cluster) {
			release := c.startUntil(c.upgrade(newVersion), "m2", api.RolloutStepInstall)
			damage(c, "m1")
			release()
			c.awaitFinish("m2 m3 m1")
			c.requireBuilds(newVersion)
		},
		"and it is the only one": func(c *cluster) {
			release := c.startUntil(c.upgrade(newVersion), "m2", api.RolloutStepGate)
			damage(c, "m1")
			release()
			c.awaitPause("m2 cannot fetch the package", "the checksum differs")
			c.requireDowned("")
		},
	})
}

func TestDaemonThatDoesNotStartStopsTheUpgradeAtTheFirstMember(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("a", "m2")
		m2, post := c.host("m2"), c.upgrade(newVersion)
		m2.staysDown.Store(true)
		post.Timeout = "10s"
		c.start(post)
		if r := c.awaitPause("The daemon of m2 has not started with version "+newVersion, "journalctl", "--allow-downgrades"); !r.Held {
			c.t.Error("the format is not held")
		}
		c.requireAtRest()
		c.requireDowned("m2")
		c.requireLayout("m1:; m2: a*; m3:")
		c.boot(m2)
		c.Eventually("the turn ends", func() error { return fixture.CheckEqual(c.shown().Member, "m3") })
		c.control(api.RolloutResume)
		c.awaitFinish("m2 m3 m1")
	})
}

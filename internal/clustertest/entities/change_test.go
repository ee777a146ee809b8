package entities_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

// setOn changes keys of a pool, or with a target those of one member.
func setOn(by *clustertest.Server, pool, target string, config api.ConfigMap) error {
	path := "/1.0/storage-pools/" + pool
	if target != "" {
		path += "?target=" + target
	}
	return by.Do(by.C.Context(), "PATCH", path, api.StoragePoolPut{Config: config}, nil)
}

// requireBandwidth waits until the pool and the hardware of every server that runs have that value.
func requireBandwidth(t *testing.T, c *clustertest.Cluster, by *clustertest.Server, want string) {
	t.Helper()
	if got := fixture.PoolOn(t, by, "local", "").Config["rsync.bwlimit"]; got != want {
		t.Errorf("the pool has %q, want %q", got, want)
	}
	c.Eventually("every machine has what the row says", func() error {
		for _, s := range c.Servers() {
			if config, _ := s.Hardware.Has("storage-pool local"); s.Runs() && config["rsync.bwlimit"] != want {
				return fmt.Errorf("%s has %q, want %q", s.Host, config["rsync.bwlimit"], want)
			}
		}
		return nil
	})
}

func threeWithPool(t *testing.T) (*clustertest.Cluster, []*clustertest.Server) {
	c := clustertest.New(t, 3)
	all := c.Servers()
	fixture.DefinePool(t, all[0], "local", all...)
	fixture.MustCreatePool(t, all[0], "local")
	if err := setOn(all[0], "local", "", api.ConfigMap{"rsync.bwlimit": "1"}); err != nil {
		t.Fatal(err)
	}
	return c, all
}

func TestChangeThatFailsOnOneMemberIsRolledBackEverywhere(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c, all := threeWithPool(t)
		failed := false // it can go back; a pool is changed by one step at a time
		all[2].Hardware.FailOn(func(action, _ string) error {
			if action != "update" || failed {
				return nil
			}
			failed = true
			return fixture.ErrDiskFull
		})
		err := setOn(all[0], "local", "", api.ConfigMap{"rsync.bwlimit": "2"})
		if !errors.Is(err, api.EntityFailed) || !strings.Contains(err.Error(), all[2].Host) ||
			!strings.Contains(err.Error(), fixture.ErrDiskFull.Error()) {
			t.Fatalf("the error is %v", err)
		}
		requireBandwidth(t, c, all[1], "1")
		for _, s := range all {
			if p := fixture.PoolOn(t, all[0], "local", s.Host); p.Status != api.EntityCreated {
				t.Errorf("on %s: %+v", s.Host, p)
			}
		}
		if err := setOn(all[0], "local", "", api.ConfigMap{"rsync.bwlimit": "2"}); err != nil {
			t.Fatal(err)
		}
		requireBandwidth(t, c, all[1], "2")
		c.RequireConverged()
	})
}

func TestFailedChangeIsRolledBackAfterItsProposerCrashes(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c, all := threeWithPool(t)
		held, release := make(chan struct{}), make(chan struct{})
		var once sync.Once
		all[2].Hardware.FailOn(func(action, _ string) error {
			if action != "update" {
				return nil
			}
			err := error(nil)
			once.Do(func() { close(held); <-release; err = fixture.ErrDiskFull })
			return err
		})
		done := make(chan error, 1)
		go func() { done <- setOn(all[1], "local", "", api.ConfigMap{"rsync.bwlimit": "2"}) }()
		<-held
		all[1].Kill()
		close(release)
		<-done
		c.Eventually("it is taken back", func() error {
			if got := fixture.PoolOn(t, all[0], "local", "").Config["rsync.bwlimit"]; got != "1" {
				return fmt.Errorf("the pool has %q", got)
			}
			return nil
		})
		all[1].MustStart()
		requireBandwidth(t, c, all[0], "1")
		c.RequireConverged()
	})
}

func TestOfflineMemberNeitherBlocksNorRollsBackAChange(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c, all := threeWithPool(t)
		leader := c.Leader()
		away := all[0]
		if away == leader {
			away = all[1]
		}
		away.Stop()
		fixture.RequireOffline(t, c, leader, away)
		if err := setOn(leader, "local", "", api.ConfigMap{"rsync.bwlimit": "2"}); err != nil {
			t.Fatal(err)
		}
		repair := fixture.FailAction(away, "update", "storage-pool local", fixture.ErrDiskFull)
		away.MustStart()
		c.Eventually("it has failed", func() error {
			if p := fixture.PoolOn(t, leader, "local", away.Host); p.Status != api.EntityErrored {
				return fmt.Errorf("%+v", p)
			}
			return nil
		})
		if got := fixture.PoolOn(t, leader, "local", "").Config["rsync.bwlimit"]; got != "2" {
			t.Errorf("what was done is taken back: %q", got)
		}
		// One member's trouble is not another's.
		if err := setOn(leader, "local", leader.Host, api.ConfigMap{"volatile.initial_source": "/x"}); err != nil {
			t.Errorf("a change of another member: %v", err)
		}
		repair()
		if err := setOn(leader, "local", "", api.ConfigMap{"rsync.bwlimit": "2"}); err != nil {
			t.Errorf("the same once more, to try again: %v", err)
		}
		requireBandwidth(t, c, leader, "2")
	})
}

func TestConcurrentPoolChangesAreAllApplied(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c, all := threeWithPool(t)
		errs := make(chan error)
		const changes = 12
		for i := range changes {
			go func() { errs <- setOn(all[i%3], "local", "", api.ConfigMap{fmt.Sprintf("user.%d", i): "x"}) }()
		}
		for range changes {
			if err := <-errs; err != nil {
				t.Error(err)
			}
		}
		if got := fixture.PoolOn(t, all[0], "local", "").Config; len(got) != changes+1 {
			t.Errorf("%v", got)
		}
		c.RequireConverged()
	})
}

func TestKeysOfAPendingPoolCanBeChangedUntilItIsCreated(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 2)
		all := c.Servers()
		fixture.DefinePool(t, all[0], "local", all...)
		begun := time.Now()
		if err := setOn(all[0], "local", all[1].Host, api.ConfigMap{"source": "/not/there"}); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(begun); took.Seconds() > 5 {
			t.Errorf("it took %s", took)
		}
		repair := fixture.FailAction(all[1], "check", "storage-pool local",
			api.Errorf(api.ConfigInvalid, "Source path '/not/there' doesn't exist"))
		if err := fixture.CreatePool(all[0], "local"); !errors.Is(err, api.EntityFailed) {
			t.Fatalf("with a wrong source: %v", err)
		}
		if err := setOn(all[0], "local", "", api.ConfigMap{"rsync.bwlimit": "10"}); err == nil ||
			!strings.Contains(err.Error(), "not in created state") {
			t.Errorf("a common key of a pool that is half made: %v", err)
		}
		if got := fixture.PoolOn(t, all[0], "local", "").Config["rsync.bwlimit"]; got != "" {
			t.Errorf("it is stored: %q", got)
		}
		if err := setOn(all[0], "local", all[0].Host, api.ConfigMap{"source": "/other"}); err == nil {
			t.Error("the source of a member that has made the pool was changed")
		}
		if err := setOn(all[0], "local", all[1].Host, api.ConfigMap{"source": "/right"}); err != nil {
			t.Fatalf("correct the source: %v", err)
		}
		repair()
		fixture.MustCreatePool(t, all[0], "local")
		if p := fixture.PoolOn(t, all[0], "local", all[1].Host); p.Status != api.EntityCreated || p.Config["source"] != "/right" {
			t.Errorf("%+v", p)
		}
	})
}

// TestMemberKilledWhileItChangesAPoolEndsWithWhatTheRowSays kills it after it has been told.
func TestMemberKilledWhileItChangesAPoolEndsWithWhatTheRowSays(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c, all := threeWithPool(t)
		victim := all[2]
		held, release := make(chan struct{}), make(chan struct{})
		var once sync.Once
		victim.Hardware.FailOn(func(action, _ string) error {
			if action == "update" {
				once.Do(func() { close(held); <-release })
			}
			return nil
		})
		done := make(chan error, 1)
		go func() { done <- setOn(all[0], "local", "", api.ConfigMap{"rsync.bwlimit": "2"}) }()
		<-held
		fixture.KillBlocked(c, victim, release)
		victim.MustStart()
		if err := <-done; err != nil {
			t.Errorf("the call: %v", err)
		}
		requireBandwidth(t, c, all[0], "2")
	})
}

func TestVolumeThatASettingNamesStaysUntilTheSettingIsGone(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c, all := threeWithPool(t)
		owner, other := all[1], all[0]
		set := func(s *clustertest.Server, value string) error {
			return s.Do(c.Context(), "PATCH", "/1.0", api.ServerPut{Config: api.ConfigMap{"storage.backups_volume": value}}, nil)
		}
		if err := set(owner, "local/backups"); !errors.Is(err, api.ConfigInvalid) {
			t.Errorf("a volume that is not there: %v", err)
		}
		post := api.StorageVolumesPost{Name: "backups", Type: api.VolumeCustom}
		if err := other.Do(c.Context(), "POST", "/1.0/storage-pools/local/volumes/custom?target="+owner.Host, post, nil); err != nil {
			t.Fatal(err)
		}
		if err := set(other, "local/backups"); !errors.Is(err, api.ConfigInvalid) {
			t.Errorf("a volume of another member: %v", err)
		}
		if err := set(owner, "local/backups"); err != nil {
			t.Fatal(err)
		}
		path := "/1.0/storage-pools/local/volumes/custom/backups?target=" + owner.Host
		for what, err := range map[string]error{
			"delete": other.Do(c.Context(), "DELETE", path, nil, nil),
			"rename": other.Do(c.Context(), "POST", path, api.StorageVolumePost{Name: "new"}, nil),
		} {
			if !errors.Is(err, api.EntityFailed) || !strings.Contains(err.Error(), "storage.backups_volume") {
				t.Errorf("%s: %v", what, err)
			}
		}
		if err := other.Do(c.Context(), "GET", path, nil, nil); err != nil {
			t.Errorf("afterwards: %v", err)
		}
		if err := set(owner, ""); err != nil {
			t.Fatal(err)
		}
		if err := other.Do(c.Context(), "DELETE", path, nil, nil); err != nil {
			t.Errorf("without the setting: %v", err)
		}
		c.RequireConverged()
	})
}

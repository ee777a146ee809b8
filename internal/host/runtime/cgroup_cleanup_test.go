package runtime

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/testenv/poll"
)

func TestNoControlGroupsAreLeft(t *testing.T) {
	r, s := newContainer(t)
	left := func(after string) {
		t.Helper()
		if groups, _ := filepath.Glob("/sys/fs/cgroup/*/lxc.*." + r.lxcName(s.Name) + "*"); len(groups) > 0 {
			t.Errorf("after %s there are %q", after, groups)
		}
	}
	start(t, r, s)
	m, err := r.monitor(s.Name)
	must(t, err)
	defer m.Close()
	init, err := m.init()
	must(t, err)
	defer init.Close()
	must(t, m.Signal(unix.SIGKILL))
	must(t, r.waitAndCleanUp(soon(t), s.Name, m, init)) // as a Wait that has begun before
	left("the end of the monitor")
	start(t, r, s)
	init, err = r.init(s.Name)
	must(t, err)
	defer init.Close()
	must(t, init.Signal(unix.SIGKILL))
	if _, err := New(r.dir, r.log).Wait(soon(t), s.Name); err != nil {
		t.Fatal(err)
	}
	for _, kind := range []string{"monitor", "payload"} { // as LXC leaves them
		must(t, os.MkdirAll("/sys/fs/cgroup/pids/lxc."+kind+"."+r.lxcName(s.Name), 0o755))
	}
	if _, err := New(r.dir, r.log).share("other", Limits{}); err != nil {
		t.Fatal(err)
	}
	left("an end without a daemon")
	start(t, r, s)
	must(t, stop(soon(t), r, s.Name))
	left("a stop")
	start(t, r, s)
	must(t, r.Kill(soon(t), s.Name))
	left("a kill")
	must(t, os.Remove(filepath.Join(s.Root, "sbin/init")))
	if err := r.Start(soon(t), s); err == nil {
		t.Error("it runs without an init")
	}
	left("a start that has failed")
}

func TestWaitRemovesTheStagedMountsOfACrashedDaemon(t *testing.T) {
	r, s := newContainer(t)
	s.Mounts = []Mount{{Device: "v", Source: files(t, map[string]string{"f": "text\n"}), Target: "/v", Mapped: true}}
	start(t, r, s)
	_, err := r.stage(s, s.Mounts) // as if Start had not returned
	must(t, err)

	ctx, cancel := context.WithCancel(soon(t))
	var waiting sync.WaitGroup
	defer waiting.Wait()
	defer cancel()
	waiting.Go(func() { _, _ = New(r.dir, r.log).Wait(ctx, s.Name) })
	poll.Require(t, time.Minute, "the staging directory is removed", poll.True(func() bool {
		_, err := os.Lstat(r.stagingDir(s.Name))
		return err != nil
	}))
	expect(t, r, s, map[string]string{"cat /v/f": "text\n"})
}

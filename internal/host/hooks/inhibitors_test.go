package hooks

import (
	"fmt"
	"os/exec"
	"testing"
	"time"

	"incusd/internal/testenv/poll"
)

func TestDefaultRebootWaitsForAnInhibitor(t *testing.T) {
	const (
		apt    = `["shutdown","APT","APT is installing or removing packages","block",0,4194303]`
		others = `["shutdown","Unattended Upgrades Shutdown","Stop upgrades","delay",0,7],["sleep:idle","player","Video","block",0,8]`
		reply  = `echo '{"type":"a(ssssuu)","data":[[%s]]}'`
	)
	h := newHost(t)
	h.isUnit = true
	t.Setenv("PATH", h.path("bin"))
	for _, test := range []struct{ busctl, want string }{
		{fmt.Sprintf(reply, ""), ""},
		{fmt.Sprintf(reply, others), ""},
		{"echo Failed to connect to bus >&2; exit 1", ""},
		{fmt.Sprintf(reply, `["sleep:shutdown","backup","","block",0,9]`), `"backup" (PID 9) inhibits the shutdown: ""`},
		{fmt.Sprintf(reply, others+","+apt), `"APT" (PID 4194303) inhibits the shutdown: "APT is installing or removing packages"`},
	} {
		h.write(t, "bin/busctl", "#!/bin/sh\n"+test.busctl)
		if got := h.RebootObstacle(t.Context()); got != test.want {
			t.Errorf("%s: got %q, want %q", test.busctl, got, test.want)
		}
	}
	h.write(t, Dir+"/"+Reboot, "")
	if got := h.RebootObstacle(t.Context()); got != "" {
		t.Errorf("the administrator's hook waits, because %s", got)
	}
}

func TestEveryRebootWaitsForDpkg(t *testing.T) {
	h := newDebian(t)
	h.isUnit = true
	h.write(t, Dir+"/"+Reboot, "")
	h.write(t, "build/slow/DEBIAN/postinst", "#!/bin/sh\nwhile [ -e '"+h.path("hold")+"' ]; do sleep 0.05; done\n")
	h.write(t, "hold", "")
	dpkg := exec.CommandContext(t.Context(), "dpkg", "--install", h.publish("slow", "1"))
	must(t, dpkg.Start())
	want := fmt.Sprintf(`"dpkg" (PID %d) holds the lock of dpkg`, dpkg.Process.Pid)
	poll.Require(t, time.Minute, want, poll.True(func() bool { return h.RebootObstacle(t.Context()) == want }))
	h.run("rm", h.path("hold"))
	must(t, dpkg.Wait())
	if got := h.RebootObstacle(t.Context()); got != "" {
		t.Errorf("after the installation, %s", got)
	}
}

package hosts

import (
	"fmt"
	"os"
	"runtime"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/state/lease"
)

// TestSaturatedCPUsCauseNoFailover runs two containers per CPU, and db itself, with two busy loops each. A container is a
// control group, which the scheduler weighs as it does a whole daemon. The failover timeout is the shortest one.
func TestSaturatedCPUsCauseNoFailover(t *testing.T) {
	if os.Getenv("FAILOVER_SATURATION") == "" {
		t.Skip("run make test-saturation")
	}
	duration, err := time.ParseDuration(os.Getenv("FAILOVER_SATURATION"))
	if err != nil || duration < takeoverTime {
		t.Fatalf("FAILOVER_SATURATION must be a duration of at least %s, such as 20m", takeoverTime)
	}
	l := formFailoverLab(t, "") // with the default election timeout
	l.owner.incus("config", "set", "db", "replication.interval=10s")
	l.setTimeout(lease.MinTimeout)
	busy := []string{"db"}
	for n := range 2 * runtime.NumCPU() {
		busy = append(busy, fmt.Sprint("busy", n))
		l.owner.incus("launch", "tiny", busy[n+1], "--target", l.hosts()[n%3].name)
	}
	for _, name := range busy {
		l.owner.await("incus exec "+name+` -- sh -c 'for n in 1 2; do setsid sh -c "while :; do :; done" </dev/null >/dev/null 2>&1 & done' && echo busy`, "busy$")
	}

	first, begun, idleBefore := l.replica(), time.Now(), l.idleTime()
	var oldest int64
	const sampleInterval = 2 * time.Second
	for time.Since(begun) < duration {
		time.Sleep(sampleInterval)
		r := l.replica()
		if r.Failover != api.FailoverProtected || r.Epoch != first.Epoch {
			t.Fatalf("after %s the replica is %+v", time.Since(begun).Round(time.Second), r)
		}
		oldest = max(oldest, r.AgeSeconds)
	}
	idle := (l.idleTime() - idleBefore).Seconds() / time.Since(begun).Seconds() / float64(runtime.NumCPU())
	t.Logf("%d busy loops left the CPUs %.1f%% idle; the replica was at most %d s old; db was %s", 2*len(busy), 100*idle, oldest, l.trace(dbMAC))
	if idle > 0.02 {
		t.Error("the CPUs were not saturated")
	}
	l.requireNoFailover(0)
}

// idleTime returns the time that all CPUs together have been idle.
func (l *lab) idleTime() time.Duration {
	text, err := os.ReadFile("/proc/uptime")
	l.must(err)
	var up, idle float64
	_, err = fmt.Sscan(string(text), &up, &idle)
	l.must(err)
	return time.Duration(idle * float64(time.Second))
}

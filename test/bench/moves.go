package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	// moveRuns is the number of runs of each kind of move, except for the full moves of a stopped container.
	moveRuns, fullMoveRuns = 3, 9
	// movedFiles is the number of 32 KiB files that make an image of 200 MB.
	movedFiles = 6100
	// recordShutdown makes a container's init record the start time of a process when its shutdown begins.
	recordShutdown = `echo '::shutdown:/bin/sh -c "/bin/busybox cat /proc/self/stat >/shutdown"' >>/etc/inittab && kill -HUP 1`
)

// moves measures moves and refreshes between the members of a cluster of three.
func (b *bench) moves(ctx context.Context) error {
	if err := containerSupport(); err != nil {
		b.ours.results.note("Moves were not measured: %s.", err)
		return nil
	}
	b.stopAll()
	image := filepath.Join(b.dir, "moved.tar")
	if err := writeImage(image, movedFiles); err != nil {
		return err
	}
	for _, pool := range drivers {
		if err := b.movesOn(ctx, image, pool); err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) movesOn(ctx context.Context, image, pool string) (err error) {
	defer b.cleanUp()
	var movers []*mover
	for _, s := range b.withoutBaseline(b.supporting(pool)) {
		movers = append(movers, &mover{system: s, pool: pool})
	}
	each := func(rounds int, f func(*mover) error) {
		if err == nil {
			err = alternate(movers, rounds, func(m *mover, _ int) error { return f(m) })
		}
	}
	each(1, func(m *mover) error { return m.prepare(ctx, image) })
	each(fullMoveRuns, func(m *mover) error { return m.timeMove(ctx, "move of a stopped container of 200 MB") })
	each(1, func(m *mover) error {
		return m.runAll(ctx, [][]string{{"start", "c"}, {"exec", "c", "--", "sh", "-c", recordShutdown}})
	})
	each(1, func(m *mover) error { return m.refresh(ctx) })
	each(1, func(m *mover) error { return m.downtime(ctx, "200 MB") })
	each(1, func(m *mover) error { return m.write(ctx, "/large", 1716) })
	each(1, func(m *mover) error { return m.downtime(ctx, "2 GB") })
	if pool == "btrfs" {
		each(1, func(m *mover) error {
			return m.runAll(ctx, [][]string{{"delete", "-f", "c"}, m.create("c", m.moves%2), m.create("other", (m.moves+1)%2)})
		})
		each(moveRuns, func(m *mover) error { return m.timeMove(ctx, "move of that container to a pool with its image") })
	}
	return err
}

// A mover moves the container c between the first two members.
type mover struct {
	*member
	system *system
	pool   string
	moves  int
}

func (m *mover) String() string { return m.system.String() }

// prepare forms the cluster, and creates the pool and the container.
func (m *mover) prepare(ctx context.Context, image string) error {
	if _, err := m.system.form(ctx, "moves-"+m.pool, 3); err != nil {
		return err
	}
	m.member = m.system.running[0]
	var commands [][]string
	for _, target := range m.system.running {
		args := []string{"storage", "create", m.pool, m.pool, "--target", target.name}
		if m.pool == "btrfs" {
			args = append(args, "size=8GiB")
		}
		commands = append(commands, args)
	}
	return m.runAll(ctx, append(commands, [][]string{{"storage", "create", m.pool, m.pool}, {"image", "import", image, "--alias", "moved"}, m.create("c", 0)}...))
}

// create returns the command that creates a container on the nth member.
func (m *mover) create(name string, n int) []string {
	return []string{"create", "-q", "moved", name, "-s", m.pool, "--target", m.system.running[n].name}
}

func (m *mover) move(ctx context.Context, flags ...string) error {
	m.moves++
	_, err := m.incus(ctx, "", append([]string{"move", "-q", "c", "--target", m.system.running[m.moves%2].name}, flags...)...)
	return err
}

// timeMove records the duration of a move of the stopped container.
func (m *mover) timeMove(ctx context.Context, row string) error {
	syscall.Sync() // the container's creation
	started := time.Now()
	if err := m.move(ctx); err != nil {
		return err
	}
	m.system.results.durations(row+", "+m.pool, time.Since(started))
	return m.awaitDisk(ctx)
}

// awaitDisk waits for the work that outlasts a move, and would slow the next one: our deletion of the source's files, and the
// write-back of Incus's copy.
func (m *mover) awaitDisk(ctx context.Context) error {
	defer syscall.Sync()
	return poll(ctx, 20*time.Millisecond, func() (bool, error) {
		left, err := filepath.Glob(filepath.Join(filepath.Dir(m.dir), "*", "storage-pools", m.pool, "images", "copy-*"))
		return len(left) == 0, err
	})
}

// moveRunning moves the running container with the least downtime that the system offers.
func (m *mover) moveRunning(ctx context.Context) error {
	if !m.system.isIncus() {
		return m.move(ctx, "--stateless", "--refresh")
	}
	_, err := m.incus(ctx, "", "stop", "c") // 7.3 moves no running containers
	if err == nil {
		err = m.move(ctx)
	}
	if err == nil {
		_, err = m.incus(ctx, "", "start", "c")
	}
	return err
}

func (m *mover) write(ctx context.Context, file string, mebibytes int) error {
	_, err := m.incus(ctx, "", "exec", "c", "--", "sh", "-c", fmt.Sprintf("busybox dd if=/dev/urandom of=%s bs=1M count=%d conv=fsync", file, mebibytes))
	return err
}

// downtime records by how much a move's gap between shutdown and boot exceeds that of a restart.
func (m *mover) downtime(ctx context.Context, size string) error {
	runs := moveRuns
	if m.system.isIncus() { // its downtime includes the whole copy, which dwarfs the noise
		runs = 1
	}
	for range runs {
		if _, err := m.incus(ctx, "", "restart", "c"); err != nil {
			return err
		}
		own, err := m.lastGap(ctx)
		if err == nil {
			err = m.moveRunning(ctx)
		}
		if err == nil {
			err = m.awaitDisk(ctx)
		}
		if err != nil {
			return err
		}
		gap, err := m.lastGap(ctx)
		if err != nil {
			return err
		}
		m.system.results.durations("downtime of a move beyond a restart, "+size+", "+m.pool, max(gap-own, 0))
	}
	return nil
}

// lastGap returns the time from the container's last shutdown to the start of its init, in steps of 10 ms.
func (m *mover) lastGap(ctx context.Context) (time.Duration, error) {
	const startTime = 21 // the index of the field
	out, err := m.incus(ctx, "", "exec", "c", "--", "/bin/busybox", "cat", "/shutdown", "/proc/1/stat")
	var ticks []int
	for line := range strings.Lines(out) {
		if fields := strings.Fields(line); len(fields) > startTime {
			n, _ := strconv.Atoi(fields[startTime])
			ticks = append(ticks, n)
		}
	}
	if err != nil || len(ticks) != 2 {
		return 0, fmt.Errorf("read the times of shutdown and boot from %q: %v", out, err)
	}
	return time.Duration(ticks[1]-ticks[0]) * 10 * time.Millisecond, nil
}

// refresh records the traffic of all members while a copy on the third one is refreshed.
func (m *mover) refresh(ctx context.Context) error {
	args := []string{"copy", "-q", "c", "copy", "--refresh", "--stateless", "--target", m.system.running[2].name}
	if _, err := m.incus(ctx, "", args...); err != nil {
		return err
	}
	if err := m.write(ctx, "/change", 10); err != nil {
		return err
	}
	before, err := m.loopbackBytes()
	if err == nil {
		_, err = m.incus(ctx, "", args...)
	}
	if err != nil {
		return err
	}
	after, err := m.loopbackBytes()
	if err != nil {
		return err
	}
	m.system.results.bytes("traffic of a refresh after a change of 10 MiB, "+m.pool, after-before)
	_, err = m.incus(ctx, "", "delete", "copy")
	return err
}

// loopbackBytes returns the traffic in the members' network namespace.
func (m *mover) loopbackBytes() (n int64, err error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/dev", m.daemon.PID()))
	if err == nil {
		_, counters, _ := strings.Cut(string(text), " lo:")
		_, err = fmt.Sscan(counters, &n)
	}
	return n, err
}

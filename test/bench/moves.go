package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const (
	// moveRuns is the number of runs of each kind of move.
	moveRuns = 3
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
		err := alternate(b.supporting(pool), 1, func(s *system, _ int) error {
			if s != b.ours && !s.isIncus() { // a baseline may predate moves
				return nil
			}
			return s.movesOn(ctx, image, pool)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *system) movesOn(ctx context.Context, image, pool string) error {
	defer s.cleanUp()
	if _, err := s.form(ctx, "moves-"+pool, 3); err != nil {
		return err
	}
	var commands [][]string
	for _, m := range s.running {
		args := []string{"storage", "create", pool, pool, "--target", m.name}
		if pool == "btrfs" {
			args = append(args, "size=8GiB")
		}
		commands = append(commands, args)
	}
	m := &mover{system: s, member: s.running[0], pool: pool}
	err := m.runAll(ctx, append(commands, [][]string{
		{"storage", "create", pool, pool}, {"image", "import", image, "--alias", "moved"}, {"create", "-q", "moved", "c", "-s", pool, "--target", m.member.name},
	}...))
	for range moveRuns {
		if started := time.Now(); err == nil {
			err = m.move(ctx)
			s.results.durations("move of a stopped container of 200 MB, "+pool, time.Since(started))
		}
	}
	if err != nil || s.isIncus() { // 7.3 moves no running containers
		return err
	}
	if err := m.runAll(ctx, [][]string{{"start", "c"}, {"exec", "c", "--", "sh", "-c", recordShutdown}}); err != nil {
		return err
	}
	if err := m.refresh(ctx); err != nil {
		return err
	}
	if err := m.downtime(ctx, "200 MB"); err != nil {
		return err
	}
	if err := m.write(ctx, "/large", 1716); err != nil {
		return err
	}
	return m.downtime(ctx, "2 GB")
}

// A mover moves the container c between the first two members.
type mover struct {
	*member
	system *system
	pool   string
	moves  int
}

func (m *mover) move(ctx context.Context, flags ...string) error {
	m.moves++
	_, err := m.incus(ctx, "", append([]string{"move", "-q", "c", "--target", m.system.running[m.moves%2].name}, flags...)...)
	return err
}

func (m *mover) write(ctx context.Context, file string, mebibytes int) error {
	_, err := m.incus(ctx, "", "exec", "c", "--", "sh", "-c", fmt.Sprintf("busybox dd if=/dev/urandom of=%s bs=1M count=%d conv=fsync", file, mebibytes))
	return err
}

// downtime records by how much a move's gap between shutdown and boot exceeds that of a restart.
func (m *mover) downtime(ctx context.Context, size string) error {
	for range moveRuns {
		if _, err := m.incus(ctx, "", "restart", "c"); err != nil {
			return err
		}
		own, err := m.lastGap(ctx)
		if err == nil {
			err = m.move(ctx, "--stateless", "--refresh")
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
	before, err := loopbackBytes()
	if err == nil {
		_, err = m.incus(ctx, "", args...)
	}
	if err != nil {
		return err
	}
	after, err := loopbackBytes()
	if err != nil {
		return err
	}
	m.system.results.bytes("traffic of a refresh after a change of 10 MiB, "+m.pool, after-before)
	_, err = m.incus(ctx, "", "delete", "copy")
	return err
}

func loopbackBytes() (n int64, err error) {
	text, err := os.ReadFile("/proc/self/net/dev")
	if err == nil {
		_, counters, _ := strings.Cut(string(text), " lo:")
		_, err = fmt.Sscan(counters, &n)
	}
	return n, err
}

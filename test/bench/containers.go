package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/testenv/ownnet"
)

const (
	// listed is the number of running containers when lists and memory are measured.
	listed = 20
	// launches is the number of containers launched on a cluster of three, by that many launchers at once.
	launches, launchers = 30, 6
	// launchRounds is the number of such clusters for each driver.
	launchRounds = 5
	// bigLaunches is the number of launches of the large image.
	bigLaunches = 5
	// emptyPrefix starts the names of the instances without an image. No other name has it.
	emptyPrefix = "n"
)

// drivers are the storage drivers to measure. Each pool is named after its driver.
var drivers = []string{"btrfs", "dir"}

// withContainers calls measure with a standalone server of each system, and the file of the small image.
func (b *bench) withContainers(ctx context.Context, measure func(small string) error) error {
	if err := containerSupport(); err != nil {
		b.ours.results.note("Containers were not measured: %s.", err)
		return nil
	}
	b.stopAll()
	defer b.cleanUp()
	small, big := filepath.Join(b.dir, "small.tar"), filepath.Join(b.dir, "big.tar")
	if err := errors.Join(writeImage(small, 0), writeImage(big, 8000)); err != nil {
		return err
	}
	for i, s := range b.systems {
		if !s.supports("btrfs") {
			s.results.note("btrfs was not measured, because %s lacks btrfs-progs; delete it and run make test-tools.", s.incusRoot)
		}
		if err := s.standalone(ctx, i, small, big); err != nil {
			return fmt.Errorf("%s: %w", s, err)
		}
	}
	return measure(small)
}

// containers measures containers on standalone servers, and then on clusters of three.
func (b *bench) containers(ctx context.Context) error {
	return b.withContainers(ctx, func(small string) error {
		for _, pool := range drivers {
			if err := b.lifecycle(ctx, pool); err != nil {
				return err
			}
		}
		if b.only == "quick" {
			return nil
		}
		if err := b.listByName(ctx); err != nil {
			return err
		}
		b.cleanUp()
		for _, pool := range drivers {
			err := alternate(b.supporting(pool), launchRounds, func(s *system, round int) error {
				if s.isIncus() && round > 0 { // to keep the run short
					return nil
				}
				return s.launchOnCluster(ctx, fmt.Sprintf("over-%s-%d", pool, round), small, pool)
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// containerSupport returns the reason why this host cannot run containers, or nil.
func containerSupport() error {
	if !ownnet.Inside() {
		return errors.New("they need root")
	}
	for _, program := range []string{"lxc-start", "busybox", "mkfs.btrfs", "dnsmasq", "nft"} {
		if _, err := exec.LookPath(program); err != nil {
			return err
		}
	}
	return nil
}

// supports reports whether the system has the tools for a storage driver.
func (s *system) supports(driver string) bool {
	if !s.isIncus() || driver != "btrfs" {
		return true
	}
	_, err := os.Stat(filepath.Join(s.incusRoot, "usr/sbin/mkfs.btrfs"))
	return err == nil
}

func (b *bench) supporting(driver string) []*system {
	return slices.DeleteFunc(slices.Clone(b.systems), func(s *system) bool { return !s.supports(driver) })
}

// standalone starts a server with pools, both images, and a bridge that is numbered n.
func (s *system) standalone(ctx context.Context, n int, small, big string) error {
	s.standalones++
	m, err := s.newMember(fmt.Sprint("alone", s.standalones), "alone")
	if err != nil {
		return err
	}
	if _, err := m.start(ctx); err != nil {
		return err
	}
	bridge := fmt.Sprintf("bench%d", n)
	commands := [][]string{
		{"storage", "create", "dir", "dir"},
		{"network", "create", bridge, fmt.Sprintf("ipv4.address=10.201.%d.1/24", n), "ipv4.nat=true", "ipv6.address=none"},
		{"profile", "device", "add", "default", "eth0", "nic", "network=" + bridge},
		{"image", "import", small, "--alias", "small"},
		{"image", "import", big, "--alias", "big"},
	}
	if s.supports("btrfs") {
		commands = append(commands, []string{"storage", "create", "btrfs", "btrfs", "size=8GiB"})
	}
	return m.runAll(ctx, commands)
}

// runAll runs client commands until one fails.
func (m *member) runAll(ctx context.Context, commands [][]string) error {
	for _, args := range commands {
		if _, err := m.incus(ctx, "", args...); err != nil {
			return err
		}
	}
	return nil
}

// timeCommand runs a client command n times on each system's first member, alternately, and records the durations in
// row unless that is empty. NAME in the command stands for an instance name that is different in each of the n runs.
func timeCommand(ctx context.Context, systems []*system, row string, n int, command string) error {
	return alternate(systems, n, func(s *system, i int) error {
		args := strings.Fields(strings.ReplaceAll(command, "NAME", fmt.Sprintf("c%d", i)))
		if row != "" {
			unix.Sync() // or a system that syncs would wait for the data of one that does not
		}
		started := time.Now()
		_, err := s.running[0].incus(ctx, "", args...)
		if err == nil && row != "" {
			s.results.durations(row, time.Since(started))
		}
		return err
	})
}

// lifecycle measures the operations on containers whose root volumes are on pool.
func (b *bench) lifecycle(ctx context.Context, pool string) error {
	systems := b.supporting(pool)
	var err error
	run := func(row string, n int, command string) {
		if row != "" {
			row += ", " + pool
		}
		if err == nil {
			err = timeCommand(ctx, systems, row, n, command)
		}
	}
	run("launch", listed, "launch -q small NAME -s "+pool)
	run("exec true", listed, "exec NAME -- true")
	run("list of 20 containers", listed, "list")
	if err != nil {
		return err
	}
	if err := errors.Join(timeCommand(ctx, systems, rowClientFloor, listed, "--version"), b.ours.attachFloor(ctx)); err != nil {
		return err
	}
	err = alternate(systems, 1, func(s *system, _ int) error {
		s.results.bytes("memory of a container's monitor, "+pool, monitorMemory(s.dir)/listed)
		return s.results.memory("memory of the daemon with 20 containers, "+pool, s.pids()...)
	})
	run("stop --force", listed, "stop --force NAME")
	if err == nil && pool == "dir" { // its volumes are always mounted
		err = b.ours.startFloor(ctx)
	}
	run("start", listed, "start NAME")
	run("delete --force", listed, "delete --force NAME")
	run("launch of 256 MB in 8,000 files", bigLaunches, "launch -q big NAME -s "+pool)
	run("", bigLaunches, "delete --force NAME")
	return err
}

// listByName measures listing one instance among 100 and 1,000 stopped ones. Incus gets only 100, to keep the run short.
func (b *bench) listByName(ctx context.Context) error {
	systems, created := b.systems, 0
	for _, total := range []int{100, 1000} {
		err := alternate(systems, 1, func(s *system, _ int) error {
			return manyTimes(total-created, launchers, func(i int) error {
				_, err := s.running[0].incus(ctx, "", "create", "-q", "--empty", "--no-profiles", "-s", "dir", fmt.Sprintf("%s%04d", emptyPrefix, created+i))
				return err
			})
		})
		if err != nil {
			return err
		}
		if err := timeCommand(ctx, systems, fmt.Sprintf("list of one name among %d", total), listed, "list "+emptyPrefix+"0000"); err != nil {
			return err
		}
		systems, created = slices.DeleteFunc(slices.Clone(systems), (*system).isIncus), total
	}
	return nil
}

// launchOnCluster measures concurrent launches on a new cluster of three.
func (s *system) launchOnCluster(ctx context.Context, name, image, pool string) error {
	defer s.cleanUp()
	if _, err := s.form(ctx, name, 3); err != nil {
		return err
	}
	var commands [][]string
	for _, m := range s.running {
		args := []string{"storage", "create", pool, pool, "--target", m.name}
		if pool == "btrfs" {
			args = append(args, "size=4GiB")
		}
		commands = append(commands, args)
	}
	commands = append(commands, []string{"storage", "create", pool, pool}, []string{"image", "import", image, "--alias", "small"})
	if err := s.running[0].runAll(ctx, commands); err != nil {
		return err
	}
	started := time.Now()
	err := manyTimes(launches, launchers, func(i int) error {
		_, err := s.running[i%3].incus(ctx, "", "launch", "-q", "small", fmt.Sprintf("c%d", i), "-s", pool)
		return err
	})
	if err == nil {
		s.results.durations("30 launches over three members, six at once, "+pool, time.Since(started))
	}
	return err
}

func (b *bench) cleanUp() {
	for _, s := range b.systems {
		s.cleanUp()
	}
}

// cleanUp deletes the containers, networks and pools, whose processes, mounts and loop devices would outlive the daemons,
// and then stops the daemons. The empty instances and their dir pool are only files, and are left to the end of the run.
func (s *system) cleanUp() {
	defer s.stopAll()
	if len(s.running) == 0 || s.running[0].daemon == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	m := s.running[0]
	m.incus(ctx, "", "profile", "device", "remove", "default", "eth0") // fails on clusters, which have no network
	for _, kind := range []struct{ list, remove string }{
		{"list -c n", "delete --force"},
		{"image list -c f", "image delete"},
		{"network list -c nm", "network delete"},
		{"storage list -c n", "storage delete"},
	} {
		names, err := m.incus(ctx, "", strings.Fields(kind.list+" -f csv")...)
		for name := range strings.FieldsSeq(names) {
			if name, managed, _ := strings.Cut(name, ","); managed != "NO" && name != "dir" && !strings.HasPrefix(name, emptyPrefix) {
				_, failed := m.incus(ctx, "", strings.Fields(kind.remove+" "+name)...)
				err = errors.Join(err, failed)
			}
		}
		if err != nil {
			fmt.Fprintf(os.Stderr, "bench: %s: cleanup failed: %v\n", s, err)
		}
	}
}

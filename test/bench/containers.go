package main

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"incusd/test/ownnet"
)

const (
	// listed is how many containers there are when lists and memory are measured.
	listed = 20
	// launches is how many containers three members get, launchers at a time.
	launches, launchers = 30, 6
)

// contain measures containers: on a server alone, and launched over three members. Drivers are the storage pools' names, too.
func (b *bench) contain(ctx context.Context) error {
	if lacks := lacking(); lacks != nil {
		b.table.note("Containers were not measured: %s.", lacks)
		return nil
	}
	b.stopAll()
	small, big := filepath.Join(b.dir, "small.tar"), filepath.Join(b.dir, "big.tar")
	if err := errors.Join(makeImage(small, 0), makeImage(big, 8000)); err != nil {
		return err
	}
	m, err := b.newMember("alone", "alone")
	if err != nil {
		return err
	}
	if _, err := m.start(ctx); err != nil {
		return err
	}
	defer m.clear()
	for _, args := range [][]string{
		{"storage", "create", "btrfs", "btrfs", "size=8GiB"}, {"storage", "create", "dir", "dir"},
		{"network", "create", "bench0", "ipv6.address=none"},
		{"profile", "device", "add", "default", "eth0", "nic", "network=bench0"},
		{"image", "import", small, "--alias", "small"}, {"image", "import", big, "--alias", "big"},
	} {
		if _, err := m.incus(ctx, "", args...); err != nil {
			return err
		}
	}
	for _, pool := range []string{"btrfs", "dir"} {
		if err := b.oneServer(ctx, m, pool); err != nil {
			return err
		}
	}
	if err := b.listByName(ctx, m); err != nil {
		return err
	}
	m.clear()
	for _, pool := range []string{"btrfs", "dir"} {
		if err := b.launchOver(ctx, small, pool); err != nil {
			return err
		}
	}
	return nil
}

// lacking says what this machine lacks for containers; nil if it can run them.
func lacking() error {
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

// oneServer measures containers of a server alone whose files are on a pool.
func (b *bench) oneServer(ctx context.Context, m *member, pool string) error {
	timed := func(figure string, n int, args func(i int) []string) error {
		samples, err := oneByOne(n, func(i int) error {
			_, err := m.incus(ctx, "", args(i)...)
			return err
		})
		if err == nil {
			b.table.durations(figure+", "+pool, samples)
		}
		return err
	}
	name := func(i int) string { return fmt.Sprintf("%s%d", pool, i) }
	for _, step := range []struct {
		figure string
		n      int
		args   func(i int) []string
	}{
		{"launch", listed, func(i int) []string { return []string{"launch", "-q", "small", name(i), "-s", pool} }},
		{"exec true", listed, func(i int) []string { return []string{"exec", name(i), "--", "true"} }},
		{"list of 20 containers", listed, func(int) []string { return []string{"list"} }},
	} {
		if err := timed(step.figure, step.n, step.args); err != nil {
			return err
		}
	}
	if err := b.containerMemory(m, pool); err != nil {
		return err
	}
	for _, step := range []struct {
		figure string
		n      int
		args   func(i int) []string
	}{
		{"stop --force", listed, func(i int) []string { return []string{"stop", "--force", name(i)} }},
		{"start", listed, func(i int) []string { return []string{"start", name(i)} }},
		{"delete --force", listed, func(i int) []string { return []string{"delete", "--force", name(i)} }},
		{"launch of 256 MB in 8,000 files", 6, func(i int) []string { return []string{"launch", "-q", "big", name(i), "-s", pool} }},
		{"", 6, func(i int) []string { return []string{"delete", "--force", name(i)} }},
	} {
		if err := timed(step.figure, step.n, step.args); err != nil {
			return err
		}
	}
	return nil
}

// listByName measures listing one instance among more and more stopped ones.
func (b *bench) listByName(ctx context.Context, m *member) error {
	created := 0
	for _, total := range []int{100, 1000} {
		err := manyTimes(total-created, launchers, func(i int) error {
			_, err := m.incus(ctx, "", "create", "-q", "--empty", "--no-profiles", "-s", "dir", fmt.Sprintf("n%04d", created+i))
			return err
		})
		if created = total; err != nil {
			return err
		}
		samples, err := oneByOne(listed, func(int) error {
			_, err := m.incus(ctx, "", "list", "n0000")
			return err
		})
		if err != nil {
			return err
		}
		b.table.durations(fmt.Sprintf("list of one name among %d", total), samples)
	}
	return nil
}

// containerMemory records what the daemon needs with its containers, and the processes that LXC keeps for each of them.
func (b *bench) containerMemory(m *member, pool string) error {
	daemon, err := m.resident()
	if err != nil {
		return err
	}
	b.table.bytes("memory of the daemon with 20 containers, "+pool, daemon)
	monitors, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	var sum int64
	for _, file := range monitors {
		line, _ := os.ReadFile(file) // it may just have ended
		if bytes.HasPrefix(line, []byte("[lxc monitor]")) {
			sum += proportional(filepath.Dir(file))
		}
	}
	b.table.bytes("memory of the processes beside a container, "+pool, sum/listed)
	return nil
}

// proportional is a process's memory in bytes, with its part of what it shares with others; 0 if it has ended.
func proportional(process string) int64 {
	text, _ := os.ReadFile(filepath.Join(process, "smaps_rollup"))
	_, pss, _ := strings.Cut(string(text), "Pss:")
	fields := strings.Fields(pss)
	if len(fields) == 0 {
		return 0
	}
	kib, _ := strconv.ParseInt(fields[0], 10, 64)
	return kib << 10
}

// launchOver measures many launches over three members.
func (b *bench) launchOver(ctx context.Context, image, pool string) error {
	b.stopAll()
	if _, err := b.form(ctx, "over-"+pool, 3); err != nil {
		return err
	}
	members := b.running
	defer func() {
		for _, m := range members {
			m.clear()
		}
	}()
	create := []string{"storage", "create", "local", pool}
	for _, m := range members {
		args := append(create, "--target", m.name)
		if pool == "btrfs" {
			args = append(args, "size=4GiB")
		}
		if _, err := members[0].incus(ctx, "", args...); err != nil {
			return err
		}
	}
	for _, args := range [][]string{create, {"image", "import", image, "--alias", "small"}} {
		if _, err := members[0].incus(ctx, "", args...); err != nil {
			return err
		}
	}
	started := time.Now()
	err := manyTimes(launches, launchers, func(i int) error {
		_, err := members[i%3].incus(ctx, "", "launch", "-q", "small", fmt.Sprintf("c%d", i), "-s", "local")
		return err
	})
	if err == nil {
		b.table.set("30 launches over three members, six at once, "+pool, "%s", short(time.Since(started)))
	}
	return err
}

// clear deletes a member's containers, pools and networks, which would outlive it.
func (m *member) clear() {
	if m.cmd == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	names, err := m.incus(ctx, "", "list", "-f", "csv", "-c", "n")
	if err == nil && names != "" {
		_, err = m.incus(ctx, "", append([]string{"delete", "--force"}, strings.Fields(names)...)...)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench: containers are left:", err)
	}
	for _, args := range [][]string{{"image", "delete", "small", "big"}, {"profile", "device", "remove", "default", "eth0"}, {"storage", "delete", "btrfs"}, {"storage", "delete", "local"}} {
		m.incus(ctx, "", args...) // only some have them
	}
}

// makeImage writes the image of a system that is busybox and a number of files of 32 KiB.
func makeImage(path string, files int) error {
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		return err
	}
	program, err := os.ReadFile(busybox)
	if err != nil {
		return err
	}
	out, err := os.Create(path)
	if err != nil {
		return err
	}
	defer out.Close()
	architecture := map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[runtime.GOARCH]
	t := tar.NewWriter(out)
	add := func(h tar.Header, data []byte) {
		h.Size = int64(len(data))
		err = errors.Join(err, t.WriteHeader(&h))
		_, failed := t.Write(data)
		err = errors.Join(err, failed)
	}
	add(tar.Header{Name: "metadata.yaml", Mode: 0o644}, fmt.Appendf(nil, "architecture: %s\ncreation_date: 1767312000\n", architecture))
	for _, folder := range []string{"", "bin", "sbin", "dev", "proc", "sys", "root", "etc", "srv"} {
		add(tar.Header{Name: "rootfs/" + folder + "/", Typeflag: tar.TypeDir, Mode: 0o755}, nil)
	}
	add(tar.Header{Name: "rootfs/bin/busybox", Mode: 0o755}, program)
	for _, link := range []string{"bin/true", "bin/sh", "bin/sleep", "sbin/init"} {
		add(tar.Header{Name: "rootfs/" + link, Typeflag: tar.TypeSymlink, Linkname: "/bin/busybox", Mode: 0o777}, nil)
	}
	add(tar.Header{Name: "rootfs/etc/inittab", Mode: 0o644}, []byte("::respawn:/bin/sleep 1000\n"))
	data := make([]byte, 32<<10)
	chance := rand.NewChaCha8([32]byte{})
	for i := range files {
		chance.Read(data)
		add(tar.Header{Name: fmt.Sprintf("rootfs/srv/%d", i), Mode: 0o644}, data)
	}
	return errors.Join(err, t.Close(), out.Close())
}

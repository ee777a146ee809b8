package restic_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/base/durable/reserve"
	"incusd/internal/host/restic"
)

// TestMain can play a daemon, which backs up its standard input.
func TestMain(m *testing.M) {
	if dir := os.Getenv("DAEMON_DIR"); dir != "" {
		c, b := restic.New(restic.Config{Dir: dir}), stream(os.Stdin)
		c.SetSSHOptions(sshOptions...)
		b.Host = os.Args[2]
		fmt.Println(c.Backup(context.Background(), restic.Repository{URL: os.Args[1], Password: password}, b))
		return
	}
	m.Run()
}

func (f *fixture) startDaemon(host string) (kill func()) {
	cmd := exec.CommandContext(f.t.Context(), "/proc/self/exe", f.repo.URL, host)
	cmd.Env = append(os.Environ(), "DAEMON_DIR="+f.config.Dir)
	input, err := cmd.StdinPipe()
	must(f.t, err)
	must(f.t, cmd.Start())
	io.WriteString(input, "the first part")
	return func() {
		must(f.t, cmd.Process.Kill())
		cmd.Wait()
	}
}

func TestResticDiesWithTheDaemonAndLeavesNoObstacle(t *testing.T) {
	f, host := newFixture(t), rand.Text()
	kill := f.startDaemon(host)
	pid := f.awaitRestic(host)
	family := append(children(pid), pid)
	// The daemon's pipes close before its death signal is sent. In between, a running restic could fail and remove its lock.
	must(t, unix.Kill(pid, unix.SIGSTOP))
	eventually(t, "restic has stopped", func() bool { return strings.Contains(procFile(pid, "status"), "T (stopped)") })
	kill()
	eventually(t, "restic and its children are gone", func() bool { return commandsOf(family) == "" && procFile(pid, "stat") == "" })
	if len(f.files("locks")) != 1 || len(f.files("snapshots")) != 0 {
		t.Fatalf("the repository has %v", f.files("*"))
	}
	f.configure(restic.Config{Dir: f.config.Dir, LockWait: time.Nanosecond})
	must(t, f.Prune(t.Context(), f.repo))
	if left, _ := filepath.Glob(f.config.Dir + "/tmp/*"); len(left) > 0 {
		t.Errorf("temporary files remain: %v", left)
	}
}

func TestSSHDiesWithTheDaemonAlthoughItsServerHangs(t *testing.T) {
	f, connected := newFixture(t), make(chan struct{})
	address := listenSSH(t, func(ssh.Channel) { close(connected) })
	f.repo.URL = "sftp://user@" + address + "//repo"
	kill := f.startDaemon("web")
	select {
	case <-connected:
	case <-time.After(time.Minute):
		t.Fatal("ssh has not connected")
	}
	_, port, _ := strings.Cut(address, ":")
	clients := processes(func(pid int) bool { return strings.Contains(procFile(pid, "cmdline"), "\x00-p\x00"+port+"\x00") })
	kill()
	if len(clients) != 1 {
		t.Fatalf("the processes of ssh are %v", clients)
	}
	eventually(t, "ssh is gone", func() bool { return commandsOf(clients) == "" })
}

func TestKilledResticFailsTheBackupAndItsLockIsRemoved(t *testing.T) {
	f := newFixture(t)
	f.configure(restic.Config{LockWait: time.Nanosecond})
	pid, _, result := f.startBackup(t.Context())
	must(t, syscall.Kill(pid, syscall.SIGKILL))
	refusedWith(t, <-result, "terminated")
	s := f.save(small("web"))
	must(t, f.Check(t.Context(), f.repo, 0, 0, nil))
	expectSnapshots(t, f, f.repo, restic.Filter{}, s)
}

func TestCancelledBackupLeavesNoLock(t *testing.T) {
	f := newFixture(t)
	ctx, cancel := context.WithCancel(t.Context())
	_, _, result := f.startBackup(ctx)
	cancel()
	refused(t, <-result, context.Canceled)
	if len(f.files("locks"))+len(f.files("snapshots")) > 0 {
		t.Errorf("the repository has %v", f.files("*"))
	}
}

func TestLiveLockIsRespectedAndAwaited(t *testing.T) {
	f := newFixture(t)
	_, input, result := f.startBackup(t.Context())
	impatient := restic.New(restic.Config{Dir: t.TempDir(), LockWait: time.Nanosecond})
	refused(t, impatient.Prune(t.Context(), f.repo), restic.ErrLocked)
	expectSnapshots(t, f, f.repo, restic.Filter{})
	time.AfterFunc(time.Second, func() {
		io.WriteString(input, "data")
		input.Close()
	})
	must(t, f.Prune(t.Context(), f.repo))
	must(t, <-result)
}

func TestResticRunsConfinedAtLowPriorityWithoutVisibleSecrets(t *testing.T) {
	f := newFixture(t)
	f.serveREST()
	f.repo.UploadLimit = 1 // keeps restic busy with the first request that has a body
	ctx, cancel := context.WithCancel(t.Context())
	b, result := tree(dirWith(t, 1<<20)), make(chan error)
	b.Host = rand.Text()
	go func() {
		_, err := f.Backup(ctx, f.repo, b)
		result <- err
	}()
	defer func() {
		cancel()
		refused(t, <-result, context.Canceled)
	}()
	var found []int
	eventually(t, "restic runs", func() bool {
		found = processes(func(pid int) bool { return strings.Contains(procFile(pid, "cmdline"), b.Host) })
		return len(found) > 0
	})
	pid := found[0]
	args, env := procFile(pid, "cmdline"), procFile(pid, "environ")
	if strings.Contains(args, "-of-the-tests") || strings.Contains(env, password) || !strings.Contains(env, "GOMEMLIMIT=") {
		t.Errorf("restic has the arguments %q and the environment %q", args, env)
	}
	inverted, _ := unix.Getpriority(unix.PRIO_PROCESS, pid)
	disk, _, _ := unix.Syscall(unix.SYS_IOPRIO_GET, 1, uintptr(pid), 0)
	if 20-inverted < 10 || disk != 2<<13|7 {
		t.Errorf("restic has the niceness %d and the I/O priority %#x", 20-inverted, disk)
	}
	refused(t, os.Remove(fmt.Sprintf("/proc/%d/root/backup/root/data", pid)), unix.EROFS)
	if strings.Contains(procFile(os.Getpid(), "mountinfo"), f.config.Dir) {
		t.Error("the daemon sees restic's mounts")
	}
}

func TestFullRepositoryFailsTheBackupAndKeepsTheOthers(t *testing.T) {
	for _, backend := range []string{"local", "rest"} {
		t.Run(backend, func(t *testing.T) {
			f := newFixture(t)
			f.dir = mountDisk(t, "1m") + "/repo"
			f.repo.URL = f.dir
			createRepository(t, f.dir)
			if backend == "rest" {
				f.serveREST()
			}
			s := f.save(small("web"))
			_, err := f.Backup(t.Context(), f.repo, tree(dirWith(t, 2<<20)))
			refused(t, err, api.DiskFull)
			expectSnapshots(t, f, f.repo, restic.Filter{}, s)
			must(t, f.Check(t.Context(), f.repo, 1, 1, nil))
		})
	}
}

func TestReadOnlyRepositoryCanBeRestored(t *testing.T) {
	f, disk := newFixture(t), mountDisk(t, "1m")
	f.repo.URL = disk
	createRepository(t, disk)
	s := f.save(tree(dirWith(t, 100)))
	must(t, unix.MountSetattr(unix.AT_FDCWD, disk, 0, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}))
	expectSnapshots(t, f, f.repo, restic.Filter{}, s)
	must(t, f.Restore(t.Context(), f.repo, restic.Restore{ID: s.ID, Path: "root", Dir: t.TempDir()}))
	_, err := f.Backup(t.Context(), f.repo, small("web"))
	refusedWith(t, err, "read-only")
}

func TestDamagedDataAreReportedAndNeverRestored(t *testing.T) {
	f := newFixture(t)
	s := f.save(tree(dirWith(t, 100_000)))
	for _, pack := range f.files("data/*") {
		if info, _ := os.Stat(pack); info.Size() > 100_000 {
			flipBit(t, pack)
		}
	}
	must(t, f.Check(t.Context(), f.repo, 0, 0, nil))
	refused(t, f.Check(t.Context(), f.repo, 1, 1, nil), restic.ErrDamaged)
	refused(t, f.Dump(t.Context(), f.repo, s.ID, "root/data", io.Discard), restic.ErrDamaged)
	refused(t, f.Restore(t.Context(), f.repo, restic.Restore{ID: s.ID, Path: "root", Dir: t.TempDir()}), restic.ErrDamaged)
}

func TestDamagedSnapshotStopsRetentionButNotBackups(t *testing.T) {
	f, b := newFixture(t), small("web")
	f.save(b)
	b.Parent = f.save(b).ID
	flipBit(t, f.dir+"/snapshots/"+b.Parent)
	f.configure(restic.Config{})
	f.save(b)
	found, err := f.Snapshots(t.Context(), f.repo, restic.Filter{})
	refused(t, err, restic.ErrDamaged)
	if len(found) != 2 || len(f.files("snapshots")) != 3 {
		t.Errorf("listed %v of %v", found, f.files("snapshots"))
	}
}

func TestCacheGivesWayToTheReserveOfItsDisk(t *testing.T) {
	f, disk := newFixture(t), mountDisk(t, "20m") // the reserve is 1 MiB
	f.configure(restic.Config{Dir: disk + "/restic"})
	hasCache := func() bool { _, err := os.Stat(disk + "/restic/cache"); return err == nil }
	first := f.save(small("web"))
	if !hasCache() {
		t.Fatal("restic has no cache")
	}
	write(t, disk+"/ballast", strings.Repeat("x", 18<<20))
	second := f.save(small("web"))
	if hasCache() {
		t.Error("the cache remains on a disk that is nearly full")
	}
	write(t, disk+"/more", strings.Repeat("x", 1<<20))
	_, err := f.Backup(t.Context(), f.repo, small("web"))
	refused(t, err, api.DiskFull)
	expectSnapshots(t, f, f.repo, restic.Filter{}, first, second)
}

func TestRestoreThatDoesNotFitFails(t *testing.T) {
	f := newFixture(t)
	s := f.save(tree(dirWith(t, 8<<20)))
	refused(t, f.Restore(t.Context(), f.repo, restic.Restore{ID: s.ID, Path: "root", Dir: mountDisk(t, "1m")}), api.DiskFull)

	// The data would fit, but only with the database's reserve.
	disk := mountDisk(t, "200m")
	ballast, err := os.Create(disk + "/ballast")
	must(t, err)
	space, err := durable.SpaceOf(disk)
	must(t, err)
	must(t, unix.Fallocate(int(ballast.Fd()), 0, 0, space.Free-space.Headroom()-5<<20))
	must(t, ballast.Close())
	guard := (&reserve.Keeper{Database: disk}).Guard(reserve.Destination{Dir: disk, Flush: func(string) error { return nil }})
	defer guard.Close()
	refused(t, f.Restore(reserve.NewContext(t.Context(), guard), f.repo, restic.Restore{ID: s.ID, Path: "root", Dir: disk}), api.DiskFull)
}

func TestMissingOrOldResticIsNamed(t *testing.T) {
	dir := t.TempDir()
	c := restic.New(restic.Config{Program: dir + "/restic"})
	_, err := c.Version(t.Context())
	refused(t, err, api.DriverUnavailable)
	for version, usable := range map[string]bool{"0.9.6": false, "0.17.0": false, "0.17.1-dev": true, "1.0.0   ": true, "?": false} {
		must(t, os.WriteFile(dir+"/restic", []byte("#!/bin/sh\necho 'restic "+version+"'"), 0o700))
		if _, err := c.Version(t.Context()); (err == nil) != usable {
			t.Errorf("version %s: %v", version, err)
		}
	}
}

func TestRepositoryThatLeavesItsPathKeepsAllFilesOfABackup(t *testing.T) {
	f := newFixture(t)
	_, input, result := f.startBackup(t.Context())
	must(t, os.Rename(f.dir, f.dir+".away"))
	_, err := input.Write(random(100_000))
	must(t, err)
	must(t, input.Close())
	refused(t, <-result, restic.ErrNoRepository)
	must(t, os.Rename(f.dir+".away", f.dir)) // fails if restic has created the directory again
	must(t, f.Check(t.Context(), f.repo, 1, 1, nil))
}

// The script stands for the derivation of the key on a slow host.
func TestComputingIsProgressForABoundedTime(t *testing.T) {
	for seconds, wantTimeout := range map[int]bool{2: false, 60: true} {
		t.Run(fmt.Sprint(seconds), func(t *testing.T) {
			f, program := newFixture(t), filepath.Join(t.TempDir(), "restic")
			installed, err := exec.LookPath("restic")
			must(t, err)
			const script = `#!/bin/bash
				exec 9<> <(:) # the reads of a sleep command would count as progress
				while [ "$1" != version ] && ((SECONDS <= %d)); do
					for ((i = 0; i < 2000; i++)); do :; done
					read -t 0.05 -u 9
				done
				exec %q "$@"`
			// A descriptor of this process could leak into a concurrent fork, and make the script busy.
			must(t, exec.Command("sh", "-c", `printf %s "$1" >"$0" && chmod +x "$0"`, program, fmt.Sprintf(script, seconds, installed)).Run())
			f.configure(restic.Config{Program: program, Timeout: 10 * time.Second})
			if _, err = f.Open(t.Context(), f.repo); wantTimeout {
				refused(t, err, api.Timeout)
			} else {
				must(t, err)
			}
		})
	}
}

package restic

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/host/bootid"
)

// sourceDir is where restic finds the files of a backup, on every member.
const sourceDir = "/backup"

// paths are as restic sees them.
type paths struct{ program, repository, workspace, work, target string }

// onOwnThread calls do on a thread that ends with the calling goroutine, so do may change the thread's namespaces and priority.
func onOwnThread(do func()) {
	runtime.LockOSThread()
	if unix.Gettid() != unix.Getpid() {
		do()
		return
	}
	// The main thread never ends, and /proc/self reflects it. While it is held here, another thread does the work.
	defer runtime.UnlockOSThread()
	done := make(chan struct{})
	go onOwnThread(func() {
		defer close(done)
		do()
	})
	<-done
}

// confine prepares the calling thread, whose properties restic inherits. leave is never nil, and releases the thread's mounts
// at once, which the end of the thread does only later.
func (p *process) confine() (seen paths, leave func(), err error) {
	leave = func() {}
	dir, err := filepath.Abs(p.client.config.Dir)
	if err != nil {
		return seen, leave, err
	}
	seen = paths{p.program, p.repository.URL, dir, filepath.Join(dir, p.temp), p.target}
	if p.kind >= bulk {
		lowerPriority()
	}
	if p.target != "" {
		if err := forbidPreallocation(); err != nil {
			return seen, leave, err
		}
	}
	err = unix.Unshare(unix.CLONE_NEWUTS)
	switch {
	case errors.Is(err, unix.EPERM) && p.source != nil && len(p.source.Trees) > 0:
		return seen, leave, api.Errorf(api.NotPermitted, "Backing up a volume needs a mount namespace")
	case errors.Is(err, unix.EPERM):
		return seen, leave, p.writeFiles(seen.work)
	case err != nil:
		return seen, leave, os.NewSyscallError("unshare", err)
	}
	// ssh may find its key on the host, and not in the root directory of a backup. The proof of access must then fail too.
	testsSSH := p.kind == probe && isSFTP(p.repository)
	if err := unix.Sethostname(lockHostname()); err != nil || p.source == nil && p.target == "" && !testsSSH {
		return seen, leave, err
	}
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return seen, leave, os.NewSyscallError("unshare", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return seen, leave, os.NewSyscallError("make the mounts private", err)
	}
	leave = func() { _ = unix.Unmount("/", unix.MNT_DETACH) }
	seen, err = p.changeRoot(seen)
	return seen, leave, err
}

// lockHostname returns a name that is unique to this host and boot. restic judges a lock with its own host name by sending
// SIGHUP to the process ID in it. It would otherwise remove the live lock of a namesake, or signal an unrelated process after a reboot.
func lockHostname() []byte {
	name, _ := os.Hostname()
	namespace, _ := os.Readlink("/proc/self/ns/pid")
	return fmt.Appendf(nil, "%.50s-%.6x", name, sha256.Sum256([]byte(bootid.Read("/")+namespace)))
}

// lowerPriority avoids the idle classes, in which a busy host would starve restic while it holds a lock.
func lowerPriority() {
	const whoProcess, lowestBestEffort = 1, 2<<13 | 7 // from linux/ioprio.h
	if inverted, err := unix.Getpriority(unix.PRIO_PROCESS, 0); err == nil && 20-inverted < 10 {
		_ = unix.Setpriority(unix.PRIO_PROCESS, 0, 10)
	}
	_, _, _ = unix.Syscall(unix.SYS_IOPRIO_SET, whoProcess, 0, lowestBestEffort)
}

// forbidPreallocation makes fallocate fail, which restic tolerates. A restore would otherwise take the space of a large file in
// one step, before a guard can object. btrfs also does not compress preallocated files.
func forbidPreallocation() error {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FALLOCATE, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EOPNOTSUPP)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return os.NewSyscallError("prctl", err)
	}
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, code := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(program))); code != 0 {
		return os.NewSyscallError("seccomp", code)
	}
	return nil
}

func (p *process) writeFiles(dir string) error {
	if p.source == nil {
		return nil
	}
	for name, content := range p.source.Files {
		file := filepath.Join(dir, name)
		if err := cmp.Or(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, content, 0o600)); err != nil {
			return err
		}
	}
	return nil
}

// A bind is a mount in restic's root directory.
type bind struct {
	source, target      string
	recursive, optional bool
	attributes          uint64 // unix.MOUNT_ATTR_*
}

const (
	readOnly = unix.MOUNT_ATTR_RDONLY
	// sealed is for the target of a restore. A crafted snapshot can have a symbolic link and a directory of the same name, and
	// restic would then write through the link.
	sealed = unix.MOUNT_ATTR_NOSYMFOLLOW | unix.MOUNT_ATTR_NODEV
)

// changeRoot gives the thread a root directory with nothing but what restic and ssh need. A copy of the host's mounts would keep
// every volume's device busy until restic exits.
func (p *process) changeRoot(host paths) (paths, error) {
	// The target's name is shorter than sourceDir, so that every path that could be read is short enough to be restored.
	seen := paths{"/restic", host.repository, "/workspace", sourceDir, "/dst"}
	binds := []bind{{source: host.program, target: seen.program, attributes: readOnly}, {source: host.workspace, target: seen.workspace}}
	for _, dir := range []string{"/bin", "/lib", "/lib64", "/root", "/run", "/sbin", "/usr", "/usr/local"} {
		binds = append(binds, bind{source: dir, target: dir, optional: true, attributes: readOnly})
	}
	for _, dir := range []string{"/dev", "/etc", "/proc"} {
		binds = append(binds, bind{source: dir, target: dir, recursive: true, attributes: readOnly})
	}
	if filepath.IsAbs(host.repository) {
		seen.repository = "/repository"
		binds = append(binds, bind{source: host.repository, target: seen.repository, optional: true})
	}
	if p.target != "" {
		binds = append(binds, bind{source: host.target, target: seen.target, recursive: true, attributes: sealed})
	}
	if p.source != nil {
		for name, dir := range p.source.Trees {
			binds = append(binds, bind{source: dir, target: filepath.Join(seen.work, name), recursive: true, attributes: readOnly})
		}
	}

	root := filepath.Join(host.work, "root")
	if err := cmp.Or(os.Mkdir(root, 0o700), unix.Mount("tmpfs", root, "tmpfs", 0, "mode=0700")); err != nil {
		return seen, fmt.Errorf("mount a root directory: %w", err)
	}
	if err := cmp.Or(os.Mkdir(root+seen.work, 0o700), p.writeFiles(root+seen.work)); err != nil {
		return seen, err
	}
	for _, b := range binds {
		if err := b.mount(root); err != nil {
			return seen, fmt.Errorf("mount %s: %w", b.source, err)
		}
	}
	if err := unix.Chdir(root); err != nil {
		return seen, err
	}
	if err := unix.PivotRoot(".", "."); err != nil {
		return seen, os.NewSyscallError("pivot_root", err)
	}
	return seen, os.NewSyscallError("detach the host's mounts", unix.Unmount(".", unix.MNT_DETACH))
}

func (b bind) mount(root string) error {
	target := root + b.target
	info, err := os.Stat(b.source)
	switch {
	case b.optional && errors.Is(err, os.ErrNotExist):
		return nil
	case err != nil:
	case info.IsDir():
		err = os.MkdirAll(target, 0o700)
	default:
		err = os.WriteFile(target, nil, 0o600)
	}
	if err != nil {
		return err
	}
	if !b.recursive {
		err = unix.Mount(b.source, target, "", unix.MS_BIND, "")
	}
	if b.recursive || errors.Is(err, unix.EINVAL) { // a user namespace must not uncover what its inherited mounts hide
		err = unix.Mount(b.source, target, "", unix.MS_BIND|unix.MS_REC, "")
	}
	if err != nil || b.attributes == 0 {
		return err
	}
	return unix.MountSetattr(unix.AT_FDCWD, target, unix.AT_RECURSIVE, &unix.MountAttr{Attr_set: b.attributes})
}

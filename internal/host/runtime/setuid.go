package runtime

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/api"
)

// On an idmapped mount, the container's root writes as the host's root. The mount option nosuid does not keep it from setting the
// setuid bit, which the host then honors. The setgid bit is as dangerous, with a group such as disk. Seccomp can see neither paths nor
// file types, so both bits are denied in the whole container, also on directories.

// setuidCalls returns the seccomp rules that deny the setuid and setgid bits. The calls whose mode seccomp cannot read fail with
// ENOSYS, so that programs fall back to the others.
func setuidCalls() string {
	hasBit := func(argument, bit int) string {
		return fmt.Sprintf(" [%d,%#[2]x,SCMP_CMP_MASKED_EQ,%#[2]x]", argument, bit)
	}
	var rules strings.Builder
	deny := func(call string, modeArgument int, condition string) {
		for _, bit := range []int{unix.S_ISUID, unix.S_ISGID} {
			rules.WriteString(call + " errno 1" + condition + hasBit(modeArgument, bit) + "\n")
		}
	}
	for _, call := range []string{"chmod", "fchmod", "creat", "mknod"} {
		deny(call, 1, "")
	}
	deny("fchmodat", 2, "")
	deny("mknodat", 2, "")
	// Without these flags the kernel ignores the mode, and musl leaves an arbitrary value in its register.
	for _, creates := range []int{unix.O_CREAT, unix.O_TMPFILE &^ unix.O_DIRECTORY} {
		deny("open", 2, hasBit(1, creates))
		deny("openat", 3, hasBit(2, creates))
	}
	// The libseccomp that comes with a kernel before 6.6 does not know this call, which would fail the start.
	if _, _, code := unix.Syscall6(unix.SYS_FCHMODAT2, 0, 0, 0, ^uintptr(0), 0, 0); code != unix.ENOSYS {
		deny("fchmodat2", 2, "")
	}
	return rules.String() + "openat2 errno 38\nio_uring_setup errno 38\nfsopen errno 38\n"
}

// An overlay file system with its upper directory on the mount copies the image's setuid files there, without any of those calls.
// Seccomp cannot read the type of a mount, but an overlay needs options. So do the mounts of a distribution's init, which can therefore
// boot only with the AppArmor rule. Both rules depend on the denial of fsopen.
const (
	mountWithOptions = "mount errno 1 [4,0,SCMP_CMP_NE]\n"
	noOverlayRule    = "deny mount fstype=overlay,"
)

// denyOverlays adds mountWithOptions where the container needs it. It fails if the container could not boot with that rule.
func (s *Spec) denyOverlays(hostHasAppArmor bool) error {
	hasRule := hostHasAppArmor && cmp.Or(rawValue(s.Raw, "apparmor.profile"), "generated") == "generated"
	if !s.Syscalls.NoSetuid || hasRule && s.Application == nil {
		return nil
	}
	if s.Application == nil && s.mountsAtBoot() {
		return api.Errorf(api.DriverUnavailable,
			"Without AppArmor, a system container of this image cannot be kept from creating setuid files in a host directory").
			WithHint("enable AppArmor, use a custom volume, make the disk read-only or, if you trust the container, " +
				"unset the disk's security.setuid")
	}
	s.Syscalls.Deny = mountWithOptions + s.Syscalls.Deny
	return nil
}

// mountsAtBoot reports whether a system container's init needs mounts with options. Without its files, only the image's name tells.
func (s *Spec) mountsAtBoot() bool {
	if s.Distribution != "" && !strings.EqualFold(s.Distribution, "busybox") {
		return true
	}
	if s.Root == "" {
		return false
	}
	files := newFileView(s.Root)
	_, hasOpenRC, _ := files.resolve("/sbin/openrc")
	return hasOpenRC || files.bootsSystemd()
}

// checkSetuid refuses to add a mount that needs those rules to a container that was started without them.
func (m Mount) checkSetuid(running Spec) error {
	if m.NoSetuid && !running.Syscalls.NoSetuid {
		return errors.New("a writable disk with security.setuid=false can be added only while the container is stopped")
	}
	return nil
}

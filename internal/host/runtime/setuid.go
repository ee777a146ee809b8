package runtime

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// On an idmapped mount, the container's root writes as the host's root. The mount option nosuid does not keep it from setting the
// setuid bit, which the host then honors. Seccomp cannot see paths, so the bit is denied in the whole container.

// setuidCalls returns the seccomp rules that deny the setuid bit. The calls whose mode seccomp cannot read fail with ENOSYS, so
// that programs fall back to the others.
func setuidCalls() string {
	deny := func(call string, modeArgument int) string {
		return fmt.Sprintf("%s errno 1 [%d,%#[3]x,SCMP_CMP_MASKED_EQ,%#[3]x]\n", call, modeArgument, unix.S_ISUID)
	}
	rules := deny("chmod", 1) + deny("fchmod", 1) + deny("fchmodat", 2) + deny("creat", 1) + deny("open", 2) + deny("openat", 3) +
		deny("mknod", 1) + deny("mknodat", 2) + "openat2 errno 38\nio_uring_setup errno 38\n"
	// The libseccomp that comes with a kernel before 6.6 does not know this call, which would fail the start.
	if _, _, code := unix.Syscall6(unix.SYS_FCHMODAT2, 0, 0, 0, ^uintptr(0), 0, 0); code != unix.ENOSYS {
		rules += deny("fchmodat2", 2)
	}
	return rules
}

// checkSetuid refuses to add a mount that needs those rules to a container that was started without them.
func (m Mount) checkSetuid(running Spec) error {
	if m.NoSetuid && !running.Syscalls.NoSetuid {
		return errors.New("a writable disk with shift=true and nosuid can be added only while the container is stopped")
	}
	return nil
}

package runtime

import (
	"fmt"
	"os"
	"regexp"
	"strings"
)

// Syscalls is a container's seccomp policy. The zero value denies the default list.
type Syscalls struct {
	// Allow is an allowlist; if it is empty, all calls that are not denied are allowed. Deny extends the default
	// denylist. Both have one call per line, in LXC's format: such as "mount errno 1", which makes the call fail, or
	// "mount", which kills the process.
	Allow, Deny string
	// Unusual omits the default denylist.
	Unusual bool
	// NoSubvolumes extends a denylist by the creation of btrfs subvolumes.
	NoSubvolumes bool
	// NoSetuid extends a denylist by setting the setuid and setgid bits, and denies file capabilities; see Mount.NoSetuid.
	NoSetuid bool `json:",omitempty"`
	// Profile is a complete LXC seccomp profile that overrides the other fields.
	Profile string
}

// forbidden is the default denylist: LXC's own, and the call that reads the host's kernel log.
const forbidden = `reject_force_umount
[all]
kexec_load errno 1
open_by_handle_at errno 1
init_module errno 1
finit_module errno 1
delete_module errno 1
syslog errno 1
`

// subvolumeCalls denies both versions of BTRFS_IOC_SNAP_CREATE and BTRFS_IOC_SUBVOL_CREATE. They fail with ENOTTY as on other
// file systems, so that programs fall back to directories. The kernel ignores the upper half of the request.
const subvolumeCalls = `ioctl errno 25 [1,0x50009401,SCMP_CMP_MASKED_EQ,0xffffffff]
ioctl errno 25 [1,0x5000940e,SCMP_CMP_MASKED_EQ,0xffffffff]
ioctl errno 25 [1,0x50009417,SCMP_CMP_MASKED_EQ,0xffffffff]
ioctl errno 25 [1,0x50009418,SCMP_CMP_MASKED_EQ,0xffffffff]
`

func (s Syscalls) profile() string {
	if s.NoSubvolumes {
		s.Deny = subvolumeCalls + s.Deny
	}
	if s.NoSetuid {
		s.Deny = setuidCalls() + s.Deny
	}
	switch {
	case s.Profile != "":
		return s.Profile
	case s.Allow != "":
		return "2\nallowlist\n[all]\n" + s.Allow + "\n"
	case s.Unusual:
		return "2\ndenylist\n[all]\n" + s.Deny + "\n"
	}
	return "2\ndenylist\n" + forbidden + s.Deny + "\n"
}

// unknownCall does not match the report of a blank line.
var unknownCall = regexp.MustCompile(`The syscall\[([^\]]+)\] is is undefined`)

// check fails if a denied call is not in effect. LXC skips unknown names, and reports that only in its log.
func (s Syscalls) check(log string) error {
	_, policy, _ := strings.Cut(s.profile(), "\n")
	if s.Deny == "" && s.Profile == "" && !s.NoSetuid || strings.HasPrefix(policy, "allow") || strings.HasPrefix(policy, "white") {
		return nil
	}
	b, err := os.ReadFile(log)
	if err != nil {
		return err
	}
	if m := unknownCall.FindSubmatch(b); m != nil {
		return fmt.Errorf("cannot deny the system call %s: it is unknown on this host", m[1])
	}
	return nil
}

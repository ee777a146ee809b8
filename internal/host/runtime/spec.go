package runtime

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/host/runtime/consolelog"
	"incusd/internal/host/runtime/inside"
)

// Spec is the desired configuration of a container. It takes effect at the next start.
type Spec struct {
	// Name identifies the container, and is unique on this host.
	Name     string
	Hostname string
	// Root is the directory of the root file system. Its files are stored with unshifted owners.
	Root string
	// Privileged containers share their user IDs with the host: root inside is root. Others need IDs.
	Privileged  bool
	IDs         IDs
	Environment map[string]string
	// Application is nil for a system container.
	Application *Application `json:",omitempty"`
	// Credentials are for the services inside, by name. Only root of the container can read them.
	Credentials map[string][]byte
	Mounts      []Mount
	NICs        []NIC
	Limits      Limits
	Kernel      Kernel
	Modules     Modules
	Syscalls    Syscalls
	// AppArmor has rules that are added to the container's profile, if the host has AppArmor.
	AppArmor string
	// hostRules has the lines that the start adds for this host's AppArmor. They are no part of RunningSpec, whose AppArmor
	// counts as access to the host that an administrator has granted.
	hostRules string
	// Architecture is the kernel's name for that of the container's programs, such as i686.
	Architecture string
	// CgroupVersion is "v1" or "v2" if the container's init works only with that version.
	CgroupVersion string
	// Distribution is the operating system of a system container's image, if that names one.
	Distribution string `json:"-"`
	// ForceMemory makes Change lower the memory limit even if that kills processes of the container.
	ForceMemory bool `json:"-"`
	// WriteGuards apply only to Runtime.Files.
	WriteGuards []WriteGuard `json:"-"`
	// Nesting lets containers run inside.
	Nesting bool
	// Raw has lines of LXC's configuration. They come last, so they take precedence.
	Raw string
}

// Mount mounts a host file or directory in a container.
type Mount struct {
	// Device names it. No other device of the container has that name.
	Device         string
	Source, Target string
	// Within is an ancestor of Source that symbolic links must not escape; empty for no restriction.
	Within   string
	ReadOnly bool
	// Flags are additional restrictive MOUNT_ATTR_* flags.
	Flags uint64
	// Follow propagates later mounts below Source into the container.
	Follow bool
	// Memory creates a tmpfs instead of mounting a Source.
	Memory *MemoryDisk
	// Node creates a device file instead of mounting a Source.
	Node *Node
	// Recursive includes the submounts of Source.
	Recursive bool
	// Optional mounts are left out if Source is missing.
	Optional bool
	// Mapped idmaps the mount like Root, so that files have the same owner IDs inside and outside, and the container's
	// root has full access. Without it, an unprivileged container sees the files as owned by nobody.
	Mapped bool
	// NoSetuid says that the container must not create setuid files in Source, which requires Syscalls.NoSetuid.
	NoSetuid bool `json:",omitempty"`
}

// MemoryDisk is an empty tmpfs.
type MemoryDisk struct {
	Size int64 // in bytes; 0 is half of the host's memory
	// UID and GID own its root, as they are inside. Its mode is Mode.
	UID, GID uint32
	Mode     uint32
	// File mounts an empty file of the tmpfs in place of its root. Only a start can do that.
	File bool `json:",omitempty"`
	// Public replaces Mode with 1777 when the disk is mounted. A change of it alone does not replace a mounted disk, so that
	// a container that release 0.4.0 has started keeps the files.
	Public bool `json:",omitempty"`
}

// config returns the container's LXC configuration. dir holds its seccomp policy and logs.
func (s Spec) config(dir string, h hierarchies, mounts []stagedMount) (string, error) {
	if s.CgroupVersion == "v1" && len(h.v1) == 0 || s.CgroupVersion == "v2" && h.v2 == "" {
		return "", api.Errorf(api.BadRequest,
			"The image used by this instance requires a CGroup%s host system", strings.ToUpper(s.CgroupVersion)).
			WithHint("use another image, or unset image.requirements.cgroup to skip this check")
	}
	var c config
	c.set("uts.name", s.Hostname)
	c.set("rootfs.path", "dir:"+s.Root)
	if slices.Contains([]string{"i686", "armv6l", "armv7l", "armv8l", "ppc", "mips", "riscv32"}, s.Architecture) {
		c.set("arch", "linux32")
	}
	c.kernelMounts(s, h)
	if err := c.application(s); err != nil {
		return "", err
	}
	c.set("pty.max", "1024")
	c.set("tty.max", "0")
	if s.Syscalls != (Syscalls{Unusual: true}) {
		c.set("seccomp.profile", filepath.Join(dir, "seccomp"))
	}
	if s.Syscalls.NoSetuid {
		c.set("cap.drop", "setfcap")
	}
	if err := c.appArmor(s); err != nil {
		return "", err
	}
	// systemd knows more signals, and Stop chooses.
	c.set("signal.halt", "SIGPWR")
	if s.hasLogger() {
		c.set("console.logfile", fmt.Sprint("/proc/self/fd/", inside.OutputFD))
	} else {
		c.set("console.logfile", filepath.Join(dir, consolelog.Current))
		c.set("console.size", "1MB")
		c.set("console.rotate", "1")
	}
	c.set("hook.version", "1")
	c.set("hook.post-stop", stopHook)
	if s.Privileged {
		c.set("cap.drop", "mac_admin mac_override sys_time sys_module sys_rawio")
		if err := c.devices(h, s.Mounts); err != nil {
			return "", err
		}
	} else {
		if err := s.IDs.check(); err != nil {
			return "", err
		}
		// A device file from an image or from an earlier privileged run would give access to a host device.
		c.set("rootfs.options", "idmap=container,nodev")
		c.setIDs(s.IDs)
	}
	for _, m := range mounts {
		c.set("mount.entry", m.entry())
	}
	for i, n := range s.NICs {
		if err := c.nic(fmt.Sprintf("net.%d.", i), n); err != nil {
			return "", err
		}
	}
	if len(s.NICs) == 0 {
		c.set("net.0.type", "empty")
		c.set("net.0.flags", "up") // the loopback interface
	}
	limits, err := h.limits(s.Limits)
	if err != nil {
		return "", err
	}
	for _, l := range limits {
		c.set(l.key(), l.value)
	}
	if err := c.kernel(s.Kernel); err != nil {
		return "", err
	}
	if len(s.Credentials) > 0 {
		c.set("environment", "CREDENTIALS_DIRECTORY="+credentialsPath)
	}
	for _, key := range slices.Sorted(maps.Keys(s.Environment)) {
		if key == "" || strings.ContainsAny(key, "= \t") {
			return "", fmt.Errorf("%q is not a valid environment variable name", key)
		}
		if s.Application != nil && strings.ContainsAny(s.Environment[key], "\r\n") {
			continue // LXC cannot express it, and applicationStart passes all variables anyway
		}
		c.set("environment", `"`+key+"="+s.Environment[key]+`"`) // LXC removes one pair of quotes, and blanks outside it
	}
	if c.err != nil {
		return "", c.err
	}
	return c.text.String() + s.Raw + "\n", nil
}

// stopHook makes LXC stop a container that reboots. It would start again with the configuration that it had.
const stopHook = `/bin/sh -c 'test "$LXC_TARGET" != reboot'`

// config is a configuration for LXC that is being written. It keeps the first error.
type config struct {
	text strings.Builder
	err  error
}

func (c *config) set(key, value string) {
	if strings.ContainsAny(value, "\n\r\x00") && c.err == nil {
		name, _, _ := strings.Cut(value, "=") // the value of a variable may be a secret
		c.err = fmt.Errorf("the value of lxc.%s must not contain a line break: %q", key, name)
	}
	c.text.WriteString("lxc." + key + " = " + value + "\n")
}

// kernelMounts adds /proc, /sys and the cgroups.
func (c *config) kernelMounts(s Spec, h hierarchies) {
	files := newFileView(s.Root)
	switch {
	case s.Privileged:
		c.set("mount.auto", "proc:mixed sys:mixed")
	case files.hasSystemdProgram("systemd-networkd") && !files.hasSystemdProgram("systemd-udevd"):
		c.set("mount.auto", "proc:rw sys:mixed") // with a writable /sys, networkd would wait for udev forever
	default:
		c.set("mount.auto", "proc:rw sys:rw") // the user namespace limits writes to the container's own objects
	}
	// Where the host has both cgroup versions, systemd chooses: recent releases refuse to boot on v1.
	if len(h.v1) == 0 || !files.bootsSystemd() {
		c.set("mount.auto", "cgroup:rw:force")
	}
	// systemd would fail to mount the kernel's file systems here, and report the container as degraded.
	for _, dir := range []string{"sys/kernel/config", "sys/kernel/debug", "sys/kernel/tracing"} {
		if _, err := os.Stat("/" + dir); err == nil {
			c.set("mount.entry", "tmpfs "+dir+" tmpfs ro,nosuid,nodev,noexec,mode=700,optional 0 0")
		}
	}
	if s.Nesting { // the kernel allows new mounts of proc and sysfs only while an uncovered one exists
		c.set("mount.entry", "proc dev/.lxc/proc proc create=dir,optional 0 0")
		c.set("mount.entry", "sysfs dev/.lxc/sys sysfs create=dir,optional 0 0")
	}
}

// rawValue returns the last value that lines of LXC's configuration give to lxc.KEY.
func rawValue(raw, key string) (value string) {
	for line := range strings.Lines(raw) {
		if name, text, _ := strings.Cut(line, "="); strings.TrimSpace(name) == "lxc."+key {
			value = strings.Trim(strings.TrimSpace(text), `"'`)
		}
	}
	return value
}

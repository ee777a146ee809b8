package runtime

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Containers run under the AppArmor profile that LXC generates, with the additions in this file.

const appArmorFS = "/sys/kernel/security/apparmor"

func hasAppArmor() bool {
	enabled, _ := os.ReadFile("/sys/module/apparmor/parameters/enabled")
	return strings.HasPrefix(string(enabled), "Y")
}

// hasAppArmorParser looks in the PATH that LXC gets.
func hasAppArmorParser() bool {
	_, inUsr := exec.LookPath("/usr/sbin/apparmor_parser")
	_, inRoot := exec.LookPath("/sbin/apparmor_parser")
	return inUsr == nil || inRoot == nil
}

// unprivilegedRules allow the mounts of systemd's service sandboxes. The user namespace limits what they can expose.
const unprivilegedRules = "mount,"

// privilegedRules allow no second view of /proc or /sys, which would escape the profile's path-based rules.
const privilegedRules = `mount fstype=ramfs,
mount fstype=cgroup2 -> /sys/fs/cgroup/,`

// credentialsRule lets systemd 254 and later make a service's credentials read-only.
const credentialsRule = "mount options=(ro,remount,bind,nosuid,nodev,noexec,nosymfollow) -> /dev/shm/,"

// userNamespaceRule lets services create user namespaces, which AppArmor mediates from version 4 on. Only Debian's LXC has
// the rule in its generated profile.
const userNamespaceRule = "userns,"

// appArmorParser is the program that LXC runs.
const appArmorParser = "/sbin/apparmor_parser"

// acceptsRule reports whether a parser accepts a rule. That of Debian 12 knows neither nosymfollow nor userns.
func acceptsRule(parser, rule string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, parser, "--skip-kernel-load", "--skip-cache")
	cmd.Stdin = strings.NewReader("profile probe { " + rule + " }")
	return cmd.Run() == nil
}

// allowUserNamespaces adds userNamespaceRule if the parser knows it. A deny rule in raw.apparmor takes precedence.
func (s *Spec) allowUserNamespaces(parser string) {
	if rawValue(s.Raw, "apparmor.profile") == "" && acceptsRule(parser, userNamespaceRule) {
		s.hostRules += userNamespaceRule + "\n"
	}
}

// newMountAPI are the system calls whose mounts AppArmor cannot tell apart. With ENOSYS, programs fall back to mount(2).
const newMountAPI = `fsopen errno 38
fsconfig errno 38
fsmount errno 38
fspick errno 38
open_tree errno 38
move_mount errno 38
mount_setattr errno 38
`

// appArmor adds the container's profile.
func (c *config) appArmor(s Spec) error {
	c.set("apparmor.profile", "generated")
	if s.AppArmor != "" && !hasAppArmor() {
		return errors.New("raw.apparmor requires AppArmor, which is not available on this host")
	}
	if hasAppArmor() && !hasAppArmorParser() && rawValue(s.Raw, "apparmor.profile") == "" {
		return errors.New("AppArmor is enabled on this host, but apparmor_parser is missing: install the apparmor package")
	}
	rules := unprivilegedRules
	if s.Privileged {
		rules = privilegedRules
	}
	if s.Syscalls.NoSetuid {
		rules += "\n" + noOverlayRule
	}
	for rule := range strings.Lines(rules + "\n" + s.hostRules + s.AppArmor) {
		rule = strings.TrimSpace(rule)
		if rule != "" { // an empty value would clear the earlier rules
			c.set("apparmor.raw", rule)
		}
	}
	if s.Nesting {
		c.set("apparmor.allow_nesting", "1")
	}
	return nil
}

// noSandboxes is a drop-in for all services that turns off the settings for which systemd rebuilds the mount tree.
const noSandboxes = `# The host's AppArmor profile for privileged containers denies the mounts of these settings.
[Service]
ExecPaths=
InaccessiblePaths=
NoExecPaths=
PrivateDevices=no
PrivateIPC=no
PrivateMounts=no
PrivateTmp=no
ProcSubset=all
ProtectControlGroups=no
ProtectHome=no
ProtectKernelLogs=no
ProtectKernelModules=no
ProtectKernelTunables=no
ProtectProc=default
ProtectSystem=no
ReadOnlyPaths=
ReadWritePaths=
`

// confinePrivileged completes the Spec of a privileged container without nesting, and returns the mounts that let systemd
// start its services there. A service sandbox binds the whole tree elsewhere, and no rule can allow that without letting
// the container write to the host's /proc/sys. The host's protection wins. The drop-in that turns the sandboxes off lives
// in /run, so it never becomes part of a copy or an image.
func (r *Runtime) confinePrivileged(s *Spec) ([]Mount, error) {
	if !s.Privileged || s.Nesting || !hasAppArmor() || rawValue(s.Raw, "apparmor.profile") != "" {
		return nil, nil
	}
	if !s.Syscalls.Unusual {
		s.Syscalls.Deny = newMountAPI + s.Syscalls.Deny
	}
	if !newFileView(s.Root).bootsSystemd() {
		return nil, nil
	}
	file, dropIn := r.path(s.Name, "no-sandboxes.conf"), noSandboxes
	if acceptsRule(appArmorParser, credentialsRule) {
		s.hostRules += credentialsRule + "\n"
	} else {
		dropIn += "ImportCredential=\n"
	}
	return []Mount{
		{Target: "/run", Memory: &MemoryDisk{Mode: 0o755, Size: Memory() / 5}, Flags: unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_NODEV},
		{Target: "/run/systemd/system/service.d/zz-incusd.conf", Source: file, ReadOnly: true},
	}, errors.Join(os.WriteFile(file, []byte(dropIn), 0o644), os.Chmod(file, 0o644))
}

// appArmorNames returns LXC's names for a container's profile and for its policy namespace and files.
func (r *Runtime) appArmorNames(name string) (profile, namespace string) {
	profile = "lxc-" + r.lxcName(name) + "_<" + lxcPath + ">"
	return profile, strings.ReplaceAll(profile, "/", "-")
}

// unloadProfile removes the profile that a killed monitor has left, and the compiled copy that every run leaves. No
// process of the container may remain, because it would become unconfined.
func (r *Runtime) unloadProfile(name string) error {
	profile, namespace := r.appArmorNames(name)
	cached, _ := filepath.Glob("/var/cache/lxc/apparmor/*/" + namespace)
	for _, file := range cached {
		_ = os.Remove(file) // only wastes space
	}
	dir := filepath.Join(r.lxcDir(name), "apparmor")
	if _, err := os.Lstat(dir); err != nil {
		return nil
	}
	profileErr := os.WriteFile(appArmorFS+"/.remove", []byte(profile), 0)
	namespaceErr := unix.Rmdir(appArmorFS + "/policy/namespaces/" + namespace)
	for _, err := range []error{profileErr, namespaceErr} {
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			r.log.Warn("cannot unload the AppArmor profile", "container", name, "err", err) // the next start replaces it
		}
	}
	return os.RemoveAll(dir)
}

// BreaksNestedRunc reports whether a running container with nesting has a profile under which runc 1.3.3 and later start nothing.
// root is the host's file system. AppArmor takes runc's writes to a detached /proc/sys for writes to /sys, which LXC denies before
// 6.0.6, and no rule overrides a denial. Distributions have backported the fix, so the version of LXC does not tell.
func BreaksNestedRunc(root fs.FS) bool {
	profiles, _ := fs.Glob(root, strings.TrimPrefix(lxcPath, "/")+"/*/apparmor/lxc-*") // the pattern is valid
	return slices.ContainsFunc(profiles, func(path string) bool {
		profile, _ := fs.ReadFile(root, path) // the container may have stopped
		return bytes.Contains(profile, []byte("### Configuration: nesting")) && bytes.Contains(profile, []byte("deny /sys/[^fdck]*"))
	})
}

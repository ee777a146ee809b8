// Package hostcheck checks whether this host can run containers and connect them: LXC, ID ranges, cgroup controllers,
// kernel limits, AppArmor, network ACLs and the firewall. It also checks restic, if the cluster has a backup repository. It
// changes nothing.
//
// Severities assume that the member has containers; package health lowers them if it has none.
package hostcheck

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/doctor/findings"
	"incusd/internal/host/firewall"
	"incusd/internal/host/linkcache"
	"incusd/internal/host/restic"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
	"incusd/internal/workload/instances/idmap"
)

// A Checker checks the host. It is not safe for concurrent use.
type Checker struct {
	checkRuntime func() error
	acls         ACLs
	firewall     firewall.Checker
	restic       *restic.Client
	// verifiedLXC identifies the LXC programs that last passed the runtime's check, which has to run one of them.
	verifiedLXC string
}

// New returns a Checker. checkRuntime says why the host cannot run containers.
func New(checkRuntime func() error, acls ACLs, links *linkcache.Cache) *Checker {
	return &Checker{checkRuntime: checkRuntime, acls: acls, firewall: firewall.Checker{Links: links}, restic: restic.New(restic.Config{})}
}

// Check returns the problems of the host, which is that of the member with the given ID. A witness has none.
func (c *Checker) Check(ctx context.Context, view *state.View, member string) []api.HostProblem {
	if view.IsWitness(member) {
		return nil
	}
	root := os.DirFS("/")
	problems := c.checkLXC()
	if len(problems) == 0 {
		problems = checkLimits(root, demandOn(member, view.Instances(""), view.ReplicationsOn(member)))
	}
	if os.Geteuid() == 0 {
		idProblems := checkIDs(root, idmap.HostRange())
		if len(idProblems) == 0 { // otherwise their remedy names both ranges
			idProblems = checkIsolation(view, member)
		}
		problems = append(problems, idProblems...)
		problems = append(problems, checkCgroups(runtime.MissingControllers())...)
		problems = append(problems, checkAppArmor(root)...)
		problems = append(problems, checkUnconfinedRestriction(root)...)
		problems = append(problems, checkNesting(root)...)
	}
	problems = append(problems, checkACLs(c.acls)...)
	if len(c.acls.FilteredBridges()) > 0 || slices.ContainsFunc(view.Entities(state.EntityNetwork), (*state.Entity).IsIsolated) {
		problems = append(problems, checkFlush(root)...)
	}
	problems = append(problems, c.checkRestic(ctx, len(view.BackupRepositories()) > 0)...)
	return append(problems, c.checkBridges(ctx, view, member)...)
}

func problem(severity string, code findings.Code, cause, remedy string) []api.HostProblem {
	return []api.HostProblem{{Severity: severity, Code: string(code), Cause: cause, Remedy: remedy}}
}

func (c *Checker) checkLXC() []api.HostProblem {
	programs := programStamp("lxc-start") + programStamp("lxc-attach")
	if programs == c.verifiedLXC {
		return nil
	}
	err := c.checkRuntime()
	if err == nil {
		c.verifiedLXC = programs
		return nil
	}
	remedy := "run `apt-get install lxc`; Debian 12 and later have a suitable LXC, kernel and cgroup setup"
	if os.Geteuid() != 0 {
		remedy = "run incusd as root"
	}
	return problem(api.SeverityError, findings.LXCUnavailable, err.Error(), remedy)
}

func (c *Checker) checkRestic(ctx context.Context, needed bool) []api.HostProblem {
	if !needed {
		return nil
	}
	_, err := c.restic.Version(ctx)
	if !errors.Is(err, api.DriverUnavailable) {
		return nil
	}
	return problem(api.SeverityWarning, findings.ResticUnavailable, "backups to repositories fail: "+err.Error(),
		"install restic "+restic.MinVersion+" or later; on Debian 13, run `apt-get install restic`")
}

// programStamp changes when a program is installed, replaced or removed.
func programStamp(name string) string {
	path, _ := exec.LookPath(name)
	info, err := os.Stat(path)
	if err != nil {
		return "missing"
	}
	return fmt.Sprint(path, info.Size(), info.ModTime().UnixNano())
}

func checkCgroups(missing []string, v1 bool) []api.HostProblem {
	if len(missing) == 0 {
		return nil
	}
	remedy := "remove cgroup_disable= from the kernel command line and reboot; inside a container, have its host delegate the controllers"
	if v1 {
		remedy = "mount each with `mkdir -p /sys/fs/cgroup/NAME && mount -t cgroup -o NAME cgroup /sys/fs/cgroup/NAME`, " +
			"or boot with cgroup v2 only"
	}
	if slices.Contains(missing, "memory") { // the device tree disables it, so the file has nothing to remove
		remedy += "; on a Raspberry Pi, add cgroup_enable=memory to /boot/firmware/cmdline.txt and reboot"
	}
	return problem(api.SeverityWarning, findings.CgroupMissing,
		fmt.Sprintf("cgroup controllers are missing (%s), so containers with the corresponding limits do not start",
			strings.Join(missing, ", ")), remedy)
}

func checkAppArmor(root fs.FS) []api.HostProblem {
	const unconfined = ", so no profile confines containers, which matters most for privileged ones"
	switch read(root, "sys/module/apparmor/parameters/enabled") {
	case "":
		return problem(api.SeverityWarning, findings.AppArmorDisabled, "the kernel has no AppArmor"+unconfined,
			"boot a kernel with AppArmor, such as Debian's, and install the package apparmor")
	case "N":
		return problem(api.SeverityWarning, findings.AppArmorDisabled, "AppArmor is disabled"+unconfined,
			"remove apparmor=0 from the kernel command line, or add apparmor to its lsm= list, and reboot")
	}
	for _, path := range []string{"usr/sbin/apparmor_parser", "sbin/apparmor_parser"} { // the PATH that LXC gets
		if info, err := fs.Stat(root, path); err == nil && info.Mode()&0o111 != 0 {
			return nil
		}
	}
	return problem(api.SeverityError, findings.AppArmorParserMissing,
		"AppArmor is enabled but apparmor_parser is missing, so containers do not start", "run `apt-get install --reinstall apparmor`")
}

// checkUnconfinedRestriction notes a setting of Ubuntu that is known to break systemd-networkd in the containers of Incus.
func checkUnconfinedRestriction(root fs.FS) []api.HostProblem {
	if read(root, "proc/sys/kernel/apparmor_restrict_unprivileged_unconfined") != "1" {
		return nil
	}
	return problem(api.SeverityNotice, findings.KernelLimit,
		"kernel.apparmor_restrict_unprivileged_unconfined is 1, which may break services of containers, such as systemd-networkd",
		"if such a service fails, set it to 0 in "+sysctlFile+", and run `sysctl -p "+sysctlFile+"`")
}

// checkNesting is a notice, because the container may nest something else than Docker.
func checkNesting(root fs.FS) []api.HostProblem {
	if !runtime.BreaksNestedRunc(root) {
		return nil
	}
	return problem(api.SeverityNotice, findings.NestingDenied,
		"LXC's AppArmor profile prevents Docker with runc 1.3.3 or later from starting anything in a container with security.nesting",
		"install LXC 6.0.6 or later, or on Debian 13 lxc 1:6.0.4-4+deb13u4, and restart the container")
}

// read returns the trimmed content of a file; "" if it cannot be read.
func read(root fs.FS, path string) string {
	data, _ := fs.ReadFile(root, path)
	return strings.TrimSpace(string(data))
}

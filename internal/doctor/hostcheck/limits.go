package hostcheck

import (
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/doctor/findings"
	"incusd/internal/state"
)

// plannedContainers is the number of containers with systemd for which every host should have room.
const plannedContainers = 150

// sysctlFile is where a remedy puts its settings. At a boot the last name wins, and the low value may come from
// /etc/sysctl.conf, which is linked as 99-sysctl.conf, or from a file without a number.
const sysctlFile = "/etc/sysctl.d/zz-incusd.conf"

// A kernelLimit is a sysctl that limits each user. Containers share it: their inotify objects count against the host's root,
// and their keys against the root of the shared ID range.
type kernelLimit struct {
	name string
	// perContainer is the use of a Debian container with systemd and a few services. The host counts as one more.
	perContainer int
	// packaged is the value in packaging/systemd/sysctl.conf.
	packaged int
}

var kernelLimits = []kernelLimit{
	{"fs.inotify.max_user_instances", 12, 1 << 20},
	{"fs.inotify.max_user_watches", 100, 1 << 20},
	{"kernel.keys.maxkeys", 15, 20_000},
	{"kernel.keys.maxbytes", 300, 2_000_000},
}

// A demand counts the containers with systemd that a member runs, and those that it may have to run in addition.
type demand struct{ own, incoming int }

// demandOn assumes the worst case: the member takes over each container whose replica it holds, and all
// containers of one other member.
func demandOn(member string, instances []*state.Instance, replications []*state.Replication) (d demand) {
	held := map[string]bool{}
	for _, r := range replications {
		held[r.Instance] = r.Holder == member || r.NextHolder == member
	}
	others, largest := map[string]int{}, 0
	for _, i := range instances {
		switch {
		case !i.Running || !mayRunSystemd(i):
		case i.MemberID == member:
			d.own++
		case held[i.ID]:
			d.incoming++
		default:
			others[i.MemberID]++
			largest = max(largest, others[i.MemberID])
		}
	}
	d.incoming += largest
	return d
}

func mayRunSystemd(i *state.Instance) bool {
	withoutSystemd := []string{"alpine", "busybox", "devuan", "openwrt", "voidlinux"}
	return !i.IsApplication() && !slices.Contains(withoutSystemd, strings.ToLower(i.Config["image.os"]))
}

// checkLimits reports the limits that leave no room for the demand as a warning, and otherwise those that leave none for
// plannedContainers as a notice. The remedy raises all of them.
func checkLimits(root fs.FS, d demand) []api.HostProblem {
	needed := d.own + d.incoming
	wanted := max(needed, plannedContainers)
	severity := api.SeverityNotice
	var causes, settings []string
	for _, limit := range kernelLimits {
		value, err := strconv.Atoi(read(root, "proc/sys/"+strings.ReplaceAll(limit.name, ".", "/")))
		room := max(value/limit.perContainer-1, 0)
		if err != nil || room >= wanted { // a kernel may lack the feature
			continue
		}
		if room < needed {
			severity = api.SeverityWarning
		}
		causes = append(causes, fmt.Sprintf("%s=%d suffices for about %d", limit.name, value, room))
		settings = append(settings, fmt.Sprintf("%s=%d", limit.name, max(limit.packaged, 2*wanted*limit.perContainer)))
	}
	if len(causes) == 0 {
		return nil
	}
	cause := "kernel limits restrict the number of containers with systemd, beyond which their services fail: " + strings.Join(causes, ", ")
	if severity == api.SeverityWarning {
		cause += fmt.Sprintf("; the member runs %d, and may take over %d", d.own, d.incoming)
	}
	return problem(severity, findings.KernelLimit, cause, fmt.Sprintf(
		"run `printf '%%s\\n' %s >>%s; sysctl -p %[2]s`; inside a container, run that on its host",
		strings.Join(settings, " "), sysctlFile))
}

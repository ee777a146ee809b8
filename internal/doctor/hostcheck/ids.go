package hostcheck

import (
	"fmt"
	"io/fs"
	"slices"

	"incusd/api"
	"incusd/internal/doctor/findings"
	"incusd/internal/state"
	"incusd/internal/workload/instances/idmap"
)

// systemIDs is the number of IDs that one Linux system needs for its accounts, be it the host or a container.
const systemIDs = 65_536

// checkIDs checks the range that unprivileged containers use.
func checkIDs(root fs.FS, used idmap.Range) []api.HostProblem {
	if limit := read(root, "proc/sys/user/max_user_namespaces"); limit == "0" {
		return problem(api.SeverityError, findings.IDRange, "user namespaces are disabled, so unprivileged containers do not start",
			"run `sysctl -w user.max_user_namespaces=65536`, and correct that setting in /etc/sysctl.d")
	}
	ownUsers, otherUsers := idmap.ParseDelegations(read(root, "etc/subuid"))
	ownGroups, otherGroups := idmap.ParseDelegations(read(root, "etc/subgid"))
	others := slices.Concat(otherUsers, otherGroups, []idmap.Delegation{{Owner: "the host's accounts", Range: idmap.Range{Size: systemIDs}}})
	mapped := idmap.ParseNamespace(read(root, "proc/self/uid_map"))

	remedy := fmt.Sprintf("free at least %d IDs for root in /etc/subuid and /etc/subgid; "+
		"inside a container, give that container a larger range", systemIDs)
	if free, ok := idmap.FreeRange(1_000_000, mapped, others); ok {
		remedy = fmt.Sprintf("make `root:%d:%d` the only line for root in both /etc/subuid and /etc/subgid, and restart the containers",
			free.Base, free.Size)
		below := idmap.Delegation{Range: idmap.Range{Size: free.Base + free.Size}}
		if above, ok := idmap.FreeRange(below.Size, mapped, append(others, below)); ok { // for isolated containers
			remedy = fmt.Sprintf("make `root:%d:%d` and `root:%d:%d`, in this order, the only lines for root in both /etc/subuid and "+
				"/etc/subgid, and restart the containers", free.Base, free.Size, above.Base, above.Size)
		}
	}
	if !slices.ContainsFunc(mapped, func(r idmap.Range) bool { return r.Contains(used) }) {
		return problem(api.SeverityError, findings.IDRange,
			fmt.Sprintf("the IDs %s do not all exist in the daemon's user namespace, so unprivileged containers do not start", used), remedy)
	}
	if len(ownUsers)+len(ownGroups) > 0 && !(slices.Contains(ownUsers, used) && slices.Contains(ownGroups, used)) {
		return problem(api.SeverityWarning, findings.IDRange,
			fmt.Sprintf("/etc/subuid and /etc/subgid do not give root the same range of at least %d IDs, so containers use the default %s",
				systemIDs, used), remedy)
	}
	for _, other := range others {
		if other.Overlaps(used) {
			return problem(api.SeverityWarning, findings.IDRange,
				fmt.Sprintf("the IDs of containers (%s) overlap those of %s (%s), which weakens their isolation", used, other.Owner,
					other.Range), remedy)
		}
	}
	return nil
}

// checkIsolation reports a host whose isolated containers get parts of the shared range, because root has no second one.
func checkIsolation(view *state.View, member string) []api.HostProblem {
	isIsolated := func(i *state.Instance) bool {
		config, _ := view.Expand(i)
		isolated, _ := api.ParseBool(config["security.idmap.isolated"])
		return isolated
	}
	missing, ok := idmap.MissingDelegation()
	if !ok || !slices.ContainsFunc(view.InstancesOn(member), isIsolated) {
		return nil
	}
	return problem(api.SeverityNotice, findings.IDRange, "isolated containers get IDs inside the range that the other containers share",
		fmt.Sprintf("append `root:%d:%d` to both /etc/subuid and /etc/subgid; existing containers keep their IDs until you renew them",
			missing.Base, missing.Size))
}

package hostcheck

import (
	"fmt"
	"io/fs"
	"math"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/doctor/findings"
)

// systemIDs is the number of IDs that one Linux system needs for its accounts, be it the host or a container.
const systemIDs = 65_536

// An idRange is a range of user or group IDs of the host.
type idRange struct{ base, size uint64 }

func (r idRange) end() uint64    { return r.base + r.size }
func (r idRange) String() string { return fmt.Sprintf("%d-%d", r.base, r.end()-1) }

func (r idRange) overlaps(other idRange) bool { return r.base < other.end() && other.base < r.end() }
func (r idRange) contains(other idRange) bool { return r.base <= other.base && other.end() <= r.end() }

// A delegation is a line of /etc/subuid or /etc/subgid.
type delegation struct {
	owner string
	idRange
}

// checkIDs checks the range that unprivileged containers use.
func checkIDs(root fs.FS, used idRange) []api.HostProblem {
	if limit := read(root, "proc/sys/user/max_user_namespaces"); limit == "0" {
		return problem(api.SeverityError, findings.IDRange, "user namespaces are disabled, so unprivileged containers do not start",
			"run `sysctl -w user.max_user_namespaces=65536`, and correct that setting in /etc/sysctl.d")
	}
	ownUsers, otherUsers := parseDelegations(read(root, "etc/subuid"))
	ownGroups, otherGroups := parseDelegations(read(root, "etc/subgid"))
	others := slices.Concat(otherUsers, otherGroups, []delegation{{"the host's accounts", idRange{0, systemIDs}}})
	mapped := parseIDMap(read(root, "proc/self/uid_map"))

	remedy := fmt.Sprintf("free at least %d IDs for root in /etc/subuid and /etc/subgid; "+
		"inside a container, give that container a larger range", systemIDs)
	if free, ok := freeRange(mapped, others); ok {
		remedy = fmt.Sprintf("make `root:%d:%d` the only line for root in both /etc/subuid and /etc/subgid, and restart the containers",
			free.base, free.size)
	}
	if !slices.ContainsFunc(mapped, func(r idRange) bool { return r.contains(used) }) {
		return problem(api.SeverityError, findings.IDRange,
			fmt.Sprintf("the IDs %s do not all exist in the daemon's user namespace, so unprivileged containers do not start", used), remedy)
	}
	if len(ownUsers)+len(ownGroups) > 0 && !(slices.Contains(ownUsers, used) && slices.Contains(ownGroups, used)) {
		return problem(api.SeverityWarning, findings.IDRange,
			fmt.Sprintf("/etc/subuid and /etc/subgid do not give root the same range of at least %d IDs, so containers use the default %s",
				systemIDs, used), remedy)
	}
	for _, other := range others {
		if other.overlaps(used) {
			return problem(api.SeverityWarning, findings.IDRange,
				fmt.Sprintf("the IDs of containers (%s) overlap those of %s (%s), which weakens their isolation", used, other.owner,
					other.idRange), remedy)
		}
	}
	return nil
}

// parseDelegations returns the ranges of root and those of other users.
func parseDelegations(text string) (own []idRange, others []delegation) {
	for line := range strings.Lines(text) {
		owner, numbers, _ := strings.Cut(strings.TrimSpace(line), ":")
		var base, size uint32
		_, _ = fmt.Sscanf(numbers, "%d:%d", &base, &size) // on failure, size stays 0
		switch r := (idRange{uint64(base), uint64(size)}); {
		case owner == "root", owner == "0":
			own = append(own, r)
		case owner == "lxd", owner == "_lxd": // LXD's packages repeat root's range for a system account
		case size > 0 && !strings.HasPrefix(owner, "#"):
			others = append(others, delegation{"the user " + owner, r})
		}
	}
	return own, others
}

// parseIDMap returns the IDs that exist in a user namespace.
func parseIDMap(text string) (mapped []idRange) {
	for line := range strings.Lines(text) {
		var inside, outside, size uint32
		if _, err := fmt.Sscan(line, &inside, &outside, &size); err == nil {
			mapped = append(mapped, idRange{uint64(inside), uint64(size)})
		}
	}
	return mapped
}

// freeRange returns the largest range of mapped IDs that no user has, up to the size of the default range, which it
// prefers. It stays below 2^31, because some programs treat IDs as signed.
func freeRange(mapped []idRange, taken []delegation) (best idRange, ok bool) {
	starts := []uint64{1_000_000}
	for _, d := range taken {
		starts = append(starts, d.end())
	}
	for _, m := range mapped {
		for _, start := range starts {
			start = max(start, m.base)
			end := min(m.end(), start+1_000_000_000, math.MaxInt32)
			for _, d := range taken {
				if d.end() > start {
					end = min(end, d.base)
				}
			}
			if end > start+best.size {
				best = idRange{start, end - start}
			}
		}
	}
	return best, best.size >= systemIDs
}

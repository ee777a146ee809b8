package idmap

import (
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
)

// Range is a range of user and group IDs of the host.
type Range struct{ Base, Size uint64 }

func (r Range) end() uint64 { return r.Base + r.Size }

// String returns the range as "FIRST-LAST".
func (r Range) String() string { return fmt.Sprintf("%d-%d", r.Base, r.end()-1) }

// Overlaps reports whether two ranges have an ID in common.
func (r Range) Overlaps(other Range) bool { return r.Base < other.end() && other.Base < r.end() }

// Contains reports whether r has all IDs of other.
func (r Range) Contains(other Range) bool { return r.Base <= other.Base && other.end() <= r.end() }

// withoutFirst returns the part of the shared range that can be allocated.
func (r Range) withoutFirst() Range { return Range{r.Base + isolatedSize, r.Size - isolatedSize} }

// HostRange returns the range that containers share: the first that both /etc/subuid and /etc/subgid give root, or a default.
func HostRange() Range { return rangeForRoot(read("/etc/subuid"), read("/etc/subgid")) }

// IsolatedRange returns the range from which isolated containers get new IDs.
func IsolatedRange() Range {
	return rangeForIsolation(read("/etc/subuid"), read("/etc/subgid"), read("/proc/self/uid_map"))
}

func read(file string) string {
	text, _ := os.ReadFile(file) // a missing file delegates nothing
	return string(text)
}

// rootRanges returns the usable ranges that both files give root.
func rootRanges(users, groups string) []Range {
	ownUsers, _ := ParseDelegations(users)
	ownGroups, _ := ParseDelegations(groups)
	return slices.DeleteFunc(ownUsers, func(r Range) bool { return r.Base == 0 || r.Size < isolatedSize || !slices.Contains(ownGroups, r) })
}

func rangeForRoot(users, groups string) Range {
	if own := rootRanges(users, groups); len(own) > 0 {
		return own[0]
	}
	return Range{1_000_000, 1_000_000_000}
}

// rangeForIsolation returns IDs above the shared range, which a container with the shared map cannot own. They must exist in the
// namespace, belong to no other user and, if the files give root any range, to root. Failing that, it returns a part of the shared range.
func rangeForIsolation(users, groups, namespace string) Range {
	shared, allowed := rangeForRoot(users, groups), ParseNamespace(namespace)
	ownUsers, otherUsers := ParseDelegations(users)
	ownGroups, otherGroups := ParseDelegations(groups)
	if len(ownUsers)+len(ownGroups) > 0 {
		mapped := allowed
		allowed = slices.DeleteFunc(rootRanges(users, groups), func(own Range) bool {
			return !slices.ContainsFunc(mapped, func(m Range) bool { return m.Contains(own) })
		})
	}
	taken := slices.Concat(otherUsers, otherGroups, []Delegation{{Range: Range{0, shared.end()}}})
	if free, ok := FreeRange(shared.end(), allowed, taken); ok {
		return free
	}
	return shared.withoutFirst()
}

// MissingDelegation returns a range that root needs in /etc/subuid and /etc/subgid, so that isolated ranges lie above the shared one.
// ok is false if they do so already, or if there is no room.
func MissingDelegation() (missing Range, ok bool) {
	return missingDelegation(read("/etc/subuid"), read("/etc/subgid"), read("/proc/self/uid_map"))
}

func missingDelegation(users, groups, namespace string) (Range, bool) {
	shared := rangeForRoot(users, groups)
	if !shared.Overlaps(rangeForIsolation(users, groups, namespace)) {
		return Range{}, false
	}
	_, others := ParseDelegations(users + "\n" + groups)
	return FreeRange(shared.end(), ParseNamespace(namespace), append(others, Delegation{Range: Range{0, shared.end()}}))
}

// A Delegation is a line of /etc/subuid or /etc/subgid.
type Delegation struct {
	// Owner describes whose IDs these are, such as "the user alice".
	Owner string
	Range
}

// ParseDelegations returns the ranges of root and those of other users.
func ParseDelegations(text string) (own []Range, others []Delegation) {
	for line := range strings.Lines(text) {
		owner, numbers, _ := strings.Cut(strings.TrimSpace(line), ":")
		var base, size uint32
		_, _ = fmt.Sscanf(numbers, "%d:%d", &base, &size) // on failure, size stays 0
		switch r := (Range{uint64(base), uint64(size)}); {
		case owner == "root", owner == "0":
			own = append(own, r)
		case owner == "lxd", owner == "_lxd": // LXD's packages repeat root's range for a system account
		case size > 0 && !strings.HasPrefix(owner, "#"):
			others = append(others, Delegation{"the user " + owner, r})
		}
	}
	return own, others
}

// ParseNamespace returns the IDs that exist in a user namespace, given its uid_map.
func ParseNamespace(text string) (mapped []Range) {
	for line := range strings.Lines(text) {
		var inside, outside, size uint32
		if _, err := fmt.Sscan(line, &inside, &outside, &size); err == nil {
			mapped = append(mapped, Range{uint64(inside), uint64(size)})
		}
	}
	return mapped
}

// FreeRange returns the largest range of mapped IDs that no user has, up to the size of the default range. It prefers the one that
// begins at preferred. It stays below 2^31, because some programs treat IDs as signed.
func FreeRange(preferred uint64, mapped []Range, taken []Delegation) (best Range, ok bool) {
	starts := []uint64{preferred}
	for _, d := range taken {
		starts = append(starts, d.end())
	}
	for _, m := range mapped {
		for _, start := range starts {
			start = max(start, m.Base)
			end := min(m.end(), start+1_000_000_000, math.MaxInt32)
			for _, d := range taken {
				if d.end() > start {
					end = min(end, d.Base)
				}
			}
			if end > start+best.Size {
				best = Range{start, end - start}
			}
		}
	}
	return best, best.Size >= isolatedSize
}

// Package idmap maps the user and group IDs of unprivileged containers to IDs of the host.
//
// By default all containers share the host's range. With security.idmap.isolated a container gets a range of its own,
// which its member allocates at the latest before each start, above the shared one if the host allows that. The map is
// stored in the instance's volatile.idmap keys.
package idmap

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/runtime"
	"incusd/internal/shared/bounded"
	"incusd/internal/state"
)

// isolatedSize is the default size of an isolated container's range. As many IDs at the start of the host's range are
// never allocated.
const isolatedSize = 65_536

// storedRange is the JSON form of a range in the volatile.idmap keys.
type storedRange struct {
	Isuid, Isgid           bool
	Hostid, Nsid, Maprange uint32
}

// Encode returns an ID map as the value of a volatile.idmap key.
func Encode(all runtime.IDs) string {
	saved := []storedRange{}
	for _, r := range all {
		saved = append(saved, storedRange{r.Users, r.Groups, r.Outside, r.Inside, r.Size})
	}
	b, _ := json.Marshal(saved) // cannot fail for numbers and booleans
	return string(b)
}

func decode(text string) runtime.IDs {
	var saved []storedRange
	_ = bounded.Unmarshal([]byte(text), &saved, bounded.Small) // an unset key is an empty map
	return collect.Map(saved, func(r storedRange) runtime.IDRange {
		return runtime.IDRange{Users: r.Isuid, Groups: r.Isgid, Inside: r.Nsid, Outside: r.Hostid, Size: r.Maprange}
	})
}

// IsKey reports whether a configuration key stores an ID map.
func IsKey(key string) bool {
	return strings.HasPrefix(key, "volatile.idmap.") || key == "volatile.last_state.idmap"
}

// Keep copies the ID map keys from before to next. Clients can neither change nor remove them.
func Keep(before, next *state.Instance) error {
	for key := range before.Config {
		if IsKey(key) && next.Config[key] == "" {
			return api.Errorf(api.BadRequest, "Volatile idmap keys can't be deleted by the user").WithHint("keep all volatile.idmap keys unchanged")
		}
	}
	maps.DeleteFunc(next.Config, func(key, _ string) bool { return IsKey(key) })
	for key, value := range before.Config {
		if IsKey(key) {
			next.Config[key] = value
		}
	}
	return nil
}

// Next returns the ID map for the next start of an unprivileged instance.
func Next(i *state.Instance) runtime.IDs {
	if all := decode(i.Config["volatile.idmap.next"]); len(all) > 0 {
		return all
	}
	r := HostRange()
	return runtime.IDs{{Users: true, Groups: true, Outside: uint32(r.Base), Size: uint32(r.Size)}}
}

// Assign sets the ID map for the next start in the configuration of i. An isolated instance keeps its range unless
// another one uses it.
func Assign(view *state.View, i *state.Instance) error {
	config, _ := view.Expand(i)
	host, base := HostRange(), "0"
	if isolated, _ := api.ParseBool(config["security.idmap.isolated"]); isolated {
		var taken []Range
		for _, other := range view.InstancesOn(i.MemberID) {
			if other.ID != i.ID {
				taken = append(taken, isolatedRanges(host, other)...)
			}
		}
		var err error
		if host, err = isolate(host, IsolatedRange(), taken, config, i.Config["volatile.idmap.base"]); err != nil {
			return err
		}
		base = strconv.FormatUint(host.Base, 10)
	}
	var all runtime.IDs
	if privileged, _ := api.ParseBool(config["security.privileged"]); !privileged {
		var err error
		if all, err = withRawMap(host, config["raw.idmap"]); err != nil {
			return fmt.Errorf("Failed to get ID map: %w", err) //nolint // text of the protocol
		}
	}
	i.Config["volatile.idmap.base"], i.Config["volatile.idmap.next"] = base, Encode(all)
	return nil
}

// isolatedRanges returns the host IDs that an instance has to itself, now or after its next start. The two maps are
// independent, because a change of security.idmap.isolated takes effect only at the next start.
func isolatedRanges(host Range, i *state.Instance) []Range {
	var ids runtime.IDs
	if cmp.Or(i.Config["volatile.idmap.base"], "0") != "0" {
		ids = decode(i.Config["volatile.idmap.next"])
	}
	if current := decode(i.Config["volatile.idmap.current"]); i.Running && !isShared(host, current) {
		ids = append(ids, current...)
	}
	return collect.Map(ids, func(r runtime.IDRange) Range { return Range{uint64(r.Outside), uint64(r.Size)} })
}

// isShared reports whether a map is the one that containers without isolation share. raw.idmap may have split it, and may
// add any part, so the largest one decides. The test of the size recognizes a map from before a change of the host's range.
func isShared(host Range, ids runtime.IDs) bool {
	if len(ids) == 0 {
		return false
	}
	r := slices.MaxFunc(ids, func(a, b runtime.IDRange) int { return cmp.Compare(a.Size, b.Size) })
	return uint64(r.Outside) == host.Base+uint64(r.Inside) || uint64(r.Size) >= host.Size
}

// isolate allocates an isolated range: the configured one, the previous one if it is still free, or the first free one in
// pool. The previous one may also lie in the host's shared range. If pool is full, a container that has had a range gets one there,
// so that a small pool does not keep it from moving or failing over.
func isolate(host, pool Range, taken []Range, config map[string]string, previous string) (Range, error) {
	own := Range{Size: isolatedSize}
	if size := config["security.idmap.size"]; size != "" {
		n, err := strconv.ParseUint(size, 10, 32)
		if err != nil || n == 0 {
			return own, api.Errorf(api.BadRequest, "security.idmap.size=%s: a container needs at least one ID", size)
		}
		own.Size = n
	}
	isTaken := func(r Range) bool { return slices.ContainsFunc(taken, r.Overlaps) }
	if base := config["security.idmap.base"]; base != "" {
		n, err := strconv.ParseUint(base, 10, 32)
		own.Base = n
		if err != nil || n == 0 || own.end() > 1<<32-1 {
			return own, api.Errorf(api.BadRequest, "security.idmap.base=%s: a range of %d IDs from this base is not available to containers", base, own.Size)
		}
		return own, nil
	}
	fitsIn := func(r Range) bool { return r.Contains(own) && !isTaken(own) }
	own.Base, _ = strconv.ParseUint(previous, 10, 32)
	pools := []Range{pool}
	if own.Base != 0 {
		pools = append(pools, host.withoutFirst())
	}
	if fitsIn(pool) || fitsIn(host.withoutFirst()) {
		return own, nil
	}
	starts := []uint64{pool.Base, host.withoutFirst().Base} // a free range starts here or at the end of another
	for _, r := range taken {
		starts = append(starts, r.end())
	}
	slices.Sort(starts)
	for _, p := range pools {
		for _, own.Base = range starts {
			if fitsIn(p) {
				return own, nil
			}
		}
	}
	return own, api.Errorf(api.BadRequest, "Not enough uid/gid available for the container").
		WithHint("containers on this host can use the IDs from %d to %d; see security.idmap.size", pool.Base, pool.end()-1)
}

// withRawMap maps r to the container IDs from 0, except for those that the lines of raw.idmap map elsewhere.
func withRawMap(r Range, lines string) (runtime.IDs, error) {
	var users, groups runtime.IDs
	for line := range strings.Lines(lines) {
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}
		given, err := parseRawLine(fields)
		if err != nil {
			return nil, err
		}
		if r.Overlaps(Range{uint64(given.Outside), uint64(given.Size)}) {
			return nil, api.Errorf(api.BadRequest, "Invalid ID map line: %s: these host IDs are already mapped into the container", strings.TrimSpace(line))
		}
		if fields[0] != "gid" {
			users = append(users, given)
		}
		if fields[0] != "uid" {
			groups = append(groups, given)
		}
	}
	all, err := fillGaps(r, users, runtime.IDRange{Users: true})
	if err != nil {
		return nil, err
	}
	rest, err := fillGaps(r, groups, runtime.IDRange{Groups: true})
	return append(all, rest...), err
}

// CheckChange refuses a change of an expanded configuration that gives the host's root to an unprivileged container.
func CheckChange(before, after map[string]string) error {
	if line := rootLine(after); line != "" && line != rootLine(before) {
		return api.Errorf(api.ConfigInvalid, "Invalid line %q in raw.idmap: an unprivileged container cannot map the host's root IDs", line).
			WithHint("map another host ID; to give the container's root a host directory, set shift=true on its disk")
	}
	return nil
}

// rootLine returns the first line of raw.idmap with the host ID 0, unless the container is privileged and so has no map.
func rootLine(config map[string]string) string {
	if privileged, _ := api.ParseBool(config["security.privileged"]); privileged {
		return ""
	}
	for line := range strings.Lines(config["raw.idmap"]) {
		if given, err := parseRawLine(strings.Fields(line)); err == nil && given.Outside == 0 {
			return strings.TrimSpace(line)
		}
	}
	return ""
}

// parseRawLine parses the fields of a line such as "both 1000-1009 0-9".
func parseRawLine(fields []string) (runtime.IDRange, error) {
	invalid := api.Errorf(api.BadRequest, "Invalid ID map line: %s", strings.Join(fields, " "))
	if len(fields) != 3 || !slices.Contains([]string{"both", "uid", "gid"}, fields[0]) {
		return runtime.IDRange{}, invalid
	}
	var parts [2]Range
	for i, text := range fields[1:] {
		low, high, isRange := strings.Cut(text, "-")
		if !isRange {
			high = low
		}
		first, err := strconv.ParseUint(low, 10, 32)
		last, err2 := strconv.ParseUint(high, 10, 32)
		if err != nil || err2 != nil || last < first {
			return runtime.IDRange{}, invalid
		}
		parts[i] = Range{first, last - first + 1}
	}
	if parts[0].Size != parts[1].Size {
		return runtime.IDRange{}, invalid
	}
	return runtime.IDRange{Inside: uint32(parts[1].Base), Outside: uint32(parts[0].Base), Size: uint32(parts[0].Size)}, nil
}

// fillGaps maps the container IDs that given leaves out to r.
func fillGaps(r Range, given runtime.IDs, kind runtime.IDRange) (runtime.IDs, error) {
	slices.SortFunc(given, func(a, b runtime.IDRange) int { return cmp.Compare(a.Inside, b.Inside) })
	var all runtime.IDs
	add := func(inside, outside, size uint64) {
		if size > 0 {
			one := kind
			one.Inside, one.Outside, one.Size = uint32(inside), uint32(outside), uint32(size)
			all = append(all, one)
		}
	}
	next := uint64(0)
	for i, g := range given {
		inside := uint64(g.Inside)
		collides := func(other runtime.IDRange) bool {
			return Range{uint64(other.Outside), uint64(other.Size)}.Overlaps(Range{uint64(g.Outside), uint64(g.Size)})
		}
		if i > 0 && inside < next || slices.ContainsFunc(given[:i], collides) {
			return nil, api.Errorf(api.BadRequest, "Invalid ID map: lines of raw.idmap overlap")
		}
		if next < r.Size {
			add(next, r.Base+next, min(inside, r.Size)-next)
		}
		add(inside, uint64(g.Outside), uint64(g.Size))
		next = inside + uint64(g.Size)
	}
	if next < r.Size {
		add(next, r.Base+next, r.Size-next)
	}
	return all, nil
}

// RawLines returns the lines of raw.idmap by which a map has got IDs from outside the shared range and its own.
func RawLines(ids runtime.IDs) string { return rawLines(HostRange(), IsolatedRange(), ids) }

func rawLines(shared, pool Range, ids runtime.IDs) (lines string) {
	if len(ids) < 2 { // raw.idmap always splits a map
		return ""
	}
	// The parts of an isolated range have the same distance between their IDs inside and outside. As in isShared, the largest decides.
	largest := slices.MaxFunc(ids, func(a, b runtime.IDRange) int { return cmp.Compare(a.Size, b.Size) })
	for _, r := range ids {
		outside := Range{uint64(r.Outside), uint64(r.Size)}
		isOwn := pool.Contains(outside) && r.Outside-r.Inside == largest.Outside-largest.Inside
		if isOwn || shared.Overlaps(outside) {
			continue
		}
		kind := "gid"
		if r.Users {
			kind = "uid"
		}
		lines += fmt.Sprintf("%s %d-%d %d-%d\n", kind, r.Outside, r.Outside+r.Size-1, r.Inside, r.Inside+r.Size-1)
	}
	return lines
}

package instances

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/runtime"
	"incusd/internal/state"
)

// The users and groups of unprivileged containers are others on the machine. Usually all containers have the same ones
// there. With security.idmap.isolated a container has its own: the row says which, and the member that has the instance
// chooses them, at the latest before each start.

// isolatedIDs is how many users and groups an isolated container has, unless it says so. The first ones of the machine's
// range stay free of them.
const isolatedIDs = 65_536

// ids is a range of users and groups of this machine.
type ids struct{ base, size uint64 }

func (r ids) end() uint64 { return r.base + r.size }

func (r ids) meets(other ids) bool { return r.base < other.end() && other.base < r.end() }

// machineIDs is the range for containers: what /etc/subuid and /etc/subgid both give root, or else the usual one.
func machineIDs() ids {
	users, _ := os.ReadFile("/etc/subuid")
	groups, _ := os.ReadFile("/etc/subgid")
	return rangeForRoot(string(users), string(groups))
}

func rangeForRoot(users, groups string) ids {
	for line := range strings.Lines(users) {
		fields := strings.Split(strings.TrimSpace(line), ":")
		if len(fields) != 3 || fields[0] != "root" && fields[0] != "0" || !slices.Contains(strings.Fields(groups), strings.TrimSpace(line)) {
			continue
		}
		base, err := strconv.ParseUint(fields[1], 10, 32)
		size, err2 := strconv.ParseUint(fields[2], 10, 32)
		if err == nil && err2 == nil && base > 0 && size >= isolatedIDs {
			return ids{base, size}
		}
	}
	return ids{1_000_000, 1_000_000_000}
}

// savedRange is a range as the keys volatile.idmap.* have it.
type savedRange struct {
	Isuid, Isgid           bool
	Hostid, Nsid, Maprange uint32
}

func saveIDs(all runtime.IDs) string {
	saved := []savedRange{}
	for _, r := range all {
		saved = append(saved, savedRange{r.Users, r.Groups, r.Outside, r.Inside, r.Size})
	}
	b, _ := json.Marshal(saved) // numbers and truths always become JSON
	return string(b)
}

func savedIDs(text string) runtime.IDs {
	var saved []savedRange
	_ = json.Unmarshal([]byte(text), &saved) // nothing was saved by a former version
	var all runtime.IDs
	for _, r := range saved {
		all = append(all, runtime.IDRange{Users: r.Isuid, Groups: r.Isgid, Inside: r.Nsid, Outside: r.Hostid, Size: r.Maprange})
	}
	return all
}

// isIDKey reports whether a key is about the IDs of an instance.
func isIDKey(key string) bool {
	return strings.HasPrefix(key, "volatile.idmap.") || key == "volatile.last_state.idmap"
}

// keepIDs takes the IDs of an instance over from its former row. Clients cannot change them, and must not lose them.
func keepIDs(before, next *state.Instance) error {
	for key := range before.Config {
		if isIDKey(key) && next.Config[key] == "" {
			return api.Errorf(api.BadRequest, "Volatile idmap keys can't be deleted by the user").WithHint("send back all keys that begin with volatile.idmap, as they were read")
		}
	}
	maps.DeleteFunc(next.Config, func(key, _ string) bool { return isIDKey(key) })
	for key, value := range before.Config {
		if isIDKey(key) {
			next.Config[key] = value
		}
	}
	return nil
}

// idsOf returns the IDs of an unprivileged instance.
func idsOf(i *state.Instance) runtime.IDs {
	if all := savedIDs(i.Config["volatile.idmap.next"]); len(all) > 0 {
		return all
	}
	r := machineIDs()
	return runtime.IDs{{Users: true, Groups: true, Outside: uint32(r.base), Size: uint32(r.size)}}
}

// mapIDs chooses the IDs for the next start of an instance. An isolated one keeps its range while it is its own.
func (s *Service) mapIDs(view *raftstore.View, i *state.Instance) error {
	config, _ := view.Expand(i)
	machine, base := machineIDs(), "0"
	if isolated, _ := api.ParseBool(config["security.idmap.isolated"]); isolated {
		var taken []ids
		for _, other := range view.InstancesOn(s.cfg.Store.ID()) {
			if other.ID != i.ID && cmp.Or(other.Config["volatile.idmap.base"], "0") != "0" {
				taken = append(taken, rangesOf(other)...)
			}
		}
		var err error
		if machine, err = isolate(machine, taken, config, i.Config["volatile.idmap.base"]); err != nil {
			return err
		}
		base = strconv.FormatUint(machine.base, 10)
	}
	var all runtime.IDs
	if privileged, _ := api.ParseBool(config["security.privileged"]); !privileged {
		var err error
		if all, err = withGiven(machine, config["raw.idmap"]); err != nil {
			return fmt.Errorf("Failed to get ID map: %w", err) //nolint // text of the protocol
		}
	}
	i.Config["volatile.idmap.base"], i.Config["volatile.idmap.next"] = base, saveIDs(all)
	return nil
}

// rangesOf returns the IDs of this machine that an instance has, or will have after its next start.
func rangesOf(i *state.Instance) []ids {
	var all []ids
	for _, key := range []string{"volatile.idmap.next", "volatile.idmap.current"} {
		for _, r := range savedIDs(i.Config[key]) {
			all = append(all, ids{uint64(r.Outside), uint64(r.Size)})
		}
	}
	return all
}

// isolate chooses a range that no other isolated instance has: the one that the configuration names, the one that the
// instance had, or the first free one.
func isolate(machine ids, taken []ids, config map[string]string, had string) (ids, error) {
	own := ids{size: isolatedIDs}
	if size := config["security.idmap.size"]; size != "" {
		n, err := strconv.ParseUint(size, 10, 32)
		if err != nil || n == 0 {
			return own, api.Errorf(api.BadRequest, "security.idmap.size=%s: a container needs at least one user", size)
		}
		own.size = n
	}
	isTaken := func(r ids) bool { return slices.ContainsFunc(taken, r.meets) }
	if base := config["security.idmap.base"]; base != "" {
		n, err := strconv.ParseUint(base, 10, 32)
		if own.base = n; err != nil || n == 0 || own.end() > 1<<32-1 {
			return own, api.Errorf(api.BadRequest, "security.idmap.base=%s: there are no %d users from there on that containers can have", base, own.size)
		}
		return own, nil
	}
	first := machine.base + isolatedIDs
	fits := func() bool { return own.base >= first && own.end() <= machine.end() && !isTaken(own) }
	if own.base, _ = strconv.ParseUint(had, 10, 32); fits() {
		return own, nil
	}
	starts := []uint64{first} // a free range begins there, or where another one ends
	for _, r := range taken {
		starts = append(starts, r.end())
	}
	slices.Sort(starts)
	for _, own.base = range starts {
		if fits() {
			return own, nil
		}
	}
	return own, api.Errorf(api.BadRequest, "Not enough uid/gid available for the container").
		WithHint("containers of this machine can have the IDs from %d to %d; see security.idmap.size", first, machine.end()-1)
}

// withGiven maps a range to the users from 0 on, but for those that lines such as "both 1000 1000" give other IDs of the
// machine.
func withGiven(r ids, lines string) (runtime.IDs, error) {
	var users, groups runtime.IDs
	for line := range strings.Lines(lines) {
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}
		given, err := givenRange(fields)
		if err != nil {
			return nil, err
		}
		if r.meets(ids{uint64(given.Outside), uint64(given.Size)}) {
			return nil, api.Errorf(api.BadRequest, "Invalid ID map line: %s: the container has these IDs of the machine already", strings.TrimSpace(line))
		}
		if fields[0] != "gid" {
			users = append(users, given)
		}
		if fields[0] != "uid" {
			groups = append(groups, given)
		}
	}
	all, err := fill(r, users, runtime.IDRange{Users: true})
	if err != nil {
		return nil, err
	}
	rest, err := fill(r, groups, runtime.IDRange{Groups: true})
	return append(all, rest...), err
}

// givenRange reads the fields of a line such as "both 1000-1009 0-9".
func givenRange(fields []string) (runtime.IDRange, error) {
	wrong := api.Errorf(api.BadRequest, "Invalid ID map line: %s", strings.Join(fields, " "))
	if len(fields) != 3 || !slices.Contains([]string{"both", "uid", "gid"}, fields[0]) {
		return runtime.IDRange{}, wrong
	}
	var parts [2]ids
	for i, text := range fields[1:] {
		low, high, isRange := strings.Cut(text, "-")
		if !isRange {
			high = low
		}
		first, err := strconv.ParseUint(low, 10, 32)
		last, err2 := strconv.ParseUint(high, 10, 32)
		if err != nil || err2 != nil || last < first {
			return runtime.IDRange{}, wrong
		}
		parts[i] = ids{first, last - first + 1}
	}
	if parts[0].size != parts[1].size {
		return runtime.IDRange{}, wrong
	}
	return runtime.IDRange{Inside: uint32(parts[1].base), Outside: uint32(parts[0].base), Size: uint32(parts[0].size)}, nil
}

// fill puts the IDs of a range where none are given.
func fill(r ids, given runtime.IDs, kind runtime.IDRange) (runtime.IDs, error) {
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
		twice := func(other runtime.IDRange) bool {
			return ids{uint64(other.Outside), uint64(other.Size)}.meets(ids{uint64(g.Outside), uint64(g.Size)})
		}
		if i > 0 && inside < next || slices.ContainsFunc(given[:i], twice) {
			return nil, api.Errorf(api.BadRequest, "Invalid ID map: an ID is in two lines of raw.idmap")
		}
		if next < r.size {
			add(next, r.base+next, min(inside, r.size)-next)
		}
		add(inside, uint64(g.Outside), uint64(g.Size))
		next = inside + uint64(g.Size)
	}
	if next < r.size {
		add(next, r.base+next, r.size-next)
	}
	return all, nil
}

// settleIDs notes the IDs that an instance is about to be started with, if its row has others: a profile or the machine may
// have changed, or another instance has chosen the same range at the same time.
func (s *Service) settleIDs(ctx context.Context, view *raftstore.View, i *state.Instance) (*state.Instance, error) {
	next := i.Clone()
	if err := s.mapIDs(view, next); err != nil {
		return nil, err
	}
	if next.Config["volatile.idmap.base"] != "0" {
		s.choosingIDs.Lock()
		defer s.choosingIDs.Unlock()
		view, err := s.cfg.Store.Read(ctx)
		if err != nil {
			return nil, err
		}
		if err := s.mapIDs(view, next); err != nil {
			return nil, err
		}
		next.Config["volatile.idmap.current"] = next.Config["volatile.idmap.next"]
	}
	if maps.Equal(next.Config, i.Config) {
		return next, nil
	}
	changed := map[string]string{}
	for key, value := range next.Config {
		if isIDKey(key) {
			changed[key] = value
		}
	}
	return next, s.propose(ctx, state.KindInstancePower, state.InstancePower{ID: i.ID, Running: i.Running, Config: changed}, nil)
}

// HostIDRange returns the host's user and group IDs that unprivileged containers use.
func HostIDRange() (base, size uint64) {
	r := machineIDs()
	return uint64(r.base), uint64(r.size)
}

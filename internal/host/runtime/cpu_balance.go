package runtime

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"incusd/internal/base/collect"
)

// cpuBalancer assigns the host's CPUs to containers.
type cpuBalancer struct {
	mu sync.Mutex
	// shares holds the pinned containers, by name. It is initialized lazily.
	shares map[string]*share
	// runs holds the latest run of each container that this process has started, until it is removed.
	runs map[string]runState
}

// A runState describes the latest run of a container.
type runState struct {
	number int
	// starting is true during Start, in which a container has its CPUs before it has a monitor.
	starting bool
}

// A share is a container's CPU request and assignment.
type share struct {
	wants Limits
	cpus  []int
}

// anyCPU reports whether the container may run on all CPUs of the host.
func (l Limits) anyCPU() bool { return l.CPUs == "" && l.CPUCount == 0 && l.CPUNodes == "" }

// topology describes the host's CPUs and NUMA nodes.
type topology struct {
	cpus  []int
	nodes map[int][]int // the CPUs of each NUMA node
}

func readTopology(h hierarchies) (topology, error) {
	t := topology{nodes: map[int][]int{}}
	all := cgroups{hierarchies: h}.text("cpuset", "cpuset.effective_cpus", "cpuset.cpus.effective")
	if all == "" {
		b, err := os.ReadFile("/sys/devices/system/cpu/online")
		if err != nil {
			return t, err
		}
		all = strings.TrimSpace(string(b))
	}
	var err error
	if t.cpus, err = numbers(all); err != nil {
		return t, err
	}
	files, _ := filepath.Glob("/sys/devices/system/node/node[0-9]*/cpulist")
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			return t, err
		}
		node, err := strconv.Atoi(strings.TrimPrefix(filepath.Base(filepath.Dir(file)), "node"))
		if err != nil {
			return t, err
		}
		if list := strings.TrimSpace(string(b)); list != "" { // a node may have memory only
			if t.nodes[node], err = numbers(list); err != nil {
				return t, err
			}
		}
	}
	return t, nil
}

// numbers reads a list such as 0-3,7.
func numbers(list string) ([]int, error) {
	var all []int
	for part := range strings.SplitSeq(list, ",") {
		low, high, isRange := strings.Cut(strings.TrimSpace(part), "-")
		if !isRange {
			high = low
		}
		first, err := strconv.ParseUint(low, 10, 16)
		last, err2 := strconv.ParseUint(high, 10, 16)
		if err := errors.Join(err, err2); err != nil {
			return nil, fmt.Errorf("read the list %q: %w", list, err)
		}
		for n := first; n <= last; n++ {
			all = append(all, int(n))
		}
	}
	return all, nil
}

func listOf(cpus []int) string {
	all := collect.Map(cpus, strconv.Itoa)
	return strings.Join(all, ",")
}

// choose picks the CPUs for a container. load counts the containers on each CPU. A request for more CPUs than exist
// gets all. now holds the container's current CPUs, if it is running.
func (t topology) choose(l Limits, load map[int]int, now []int) ([]int, error) {
	allowed := t.cpus
	if l.CPUNodes != "" {
		near, err := t.near(l.CPUNodes, load, now)
		if err != nil {
			return nil, err
		}
		allowed = slices.DeleteFunc(slices.Clone(allowed), func(cpu int) bool { return !slices.Contains(near, cpu) })
	}
	if l.CPUs != "" {
		wanted, err := numbers(l.CPUs)
		if err != nil {
			return nil, err
		}
		for _, cpu := range wanted {
			if !slices.Contains(t.cpus, cpu) {
				return nil, fmt.Errorf("this host has no CPU %d; available CPUs: %s", cpu, listOf(t.cpus))
			}
		}
		allowed = slices.DeleteFunc(slices.Clone(allowed), func(cpu int) bool { return !slices.Contains(wanted, cpu) })
	}
	if len(allowed) == 0 {
		return nil, errors.New("none of the container's CPUs belongs to its NUMA nodes")
	}
	if l.CPUCount == 0 || l.CPUCount >= int64(len(allowed)) {
		return allowed, nil
	}
	free := slices.SortedStableFunc(slices.Values(allowed), func(a, b int) int { return cmp.Compare(load[a], load[b]) })[:l.CPUCount]
	slices.Sort(free)
	return free, nil
}

// near returns the CPUs of NUMA nodes. With "balanced" that is one node: that of the container or, if it does not
// run, the one with the least load.
func (t topology) near(nodes string, load map[int]int, now []int) ([]int, error) {
	if nodes != "balanced" {
		wanted, err := numbers(nodes)
		var all []int
		for _, node := range wanted {
			if _, ok := t.nodes[node]; !ok {
				return nil, fmt.Errorf("this host has no CPUs on NUMA node %d", node)
			}
			all = append(all, t.nodes[node]...)
		}
		return all, err
	}
	if len(t.nodes) == 0 {
		return t.cpus, nil
	}
	weight := func(node int) float64 {
		sum := 0
		for _, cpu := range t.nodes[node] {
			if slices.Contains(now, cpu) {
				return -1
			}
			sum += load[cpu]
		}
		return float64(sum) / float64(len(t.nodes[node]))
	}
	best := slices.MinFunc(slices.Sorted(maps.Keys(t.nodes)), func(a, b int) int { return cmp.Compare(weight(a), weight(b)) })
	return t.nodes[best], nil
}

// rebalance assigns CPUs to all containers: first those with explicit sets, then those with a count, largest first.
// Unsatisfiable requests are skipped.
func (t topology) rebalance(shares map[string]*share) map[string][]int {
	load, plan := map[int]int{}, map[string][]int{}
	order := slices.SortedFunc(maps.Keys(shares), func(a, b string) int {
		x, y := shares[a].wants.CPUCount, shares[b].wants.CPUCount
		return cmp.Or(cmp.Compare(min(x, 1), min(y, 1)), cmp.Compare(y, x), strings.Compare(a, b))
	})
	for _, name := range order {
		cpus, err := t.choose(shares[name].wants, load, shares[name].cpus)
		if err != nil {
			continue
		}
		plan[name] = cpus
		for _, cpu := range cpus {
			load[cpu]++
		}
	}
	return plan
}

// share records a container's CPU request, rebalances all containers, and returns the CPU list for this one. It is
// empty if the container may use all.
func (r *Runtime) share(name string, l Limits) (string, error) {
	r.cpuBalancer.mu.Lock()
	defer r.cpuBalancer.mu.Unlock()
	if err := r.findShares(); err != nil {
		return "", err
	}
	return r.rebalance(name, l)
}

func (r *Runtime) rebalance(name string, l Limits) (string, error) {
	shares := r.cpuBalancer.shares
	if _, had := shares[name]; !had && l.anyCPU() {
		return "", nil
	}
	h, err := readHierarchies()
	if err != nil {
		return "", err
	}
	host, err := readTopology(h)
	if err != nil {
		return "", err
	}
	delete(shares, name)
	if !l.anyCPU() {
		if _, err := host.choose(l, nil, nil); err != nil {
			return "", err
		}
		shares[name] = &share{wants: l}
	}
	plan := host.rebalance(shares)
	for other, cpus := range plan {
		if other != name && !slices.Equal(cpus, shares[other].cpus) {
			if err := r.move(other, cpus); err != nil {
				r.log.Warn("cannot repin container CPUs", "container", other, "err", err)
				continue
			}
		}
		shares[other].cpus = cpus
	}
	return listOf(plan[name]), nil
}

// refreshPinning updates a newly started container's CPUs if they were reassigned during its start.
func (r *Runtime) refreshPinning(name, from string) {
	r.cpuBalancer.mu.Lock()
	defer r.cpuBalancer.mu.Unlock()
	now := r.cpuBalancer.shares[name]
	if now == nil || listOf(now.cpus) == from {
		return
	}
	if err := r.move(name, now.cpus); err != nil {
		r.log.Warn("cannot repin container CPUs", "container", name, "err", err)
	}
}

// findShares recovers the assignments of containers that an earlier daemon started, and cleans up after those that have
// exited since. This daemon has not started any yet.
func (r *Runtime) findShares() error {
	if r.cpuBalancer.shares != nil {
		return nil
	}
	names, err := r.Names()
	if err != nil {
		return err
	}
	h, err := readHierarchies()
	if err != nil {
		return err
	}
	all := map[string]*share{}
	for _, name := range names {
		m, err := r.monitor(name)
		if err != nil {
			return err
		}
		if m == nil {
			h.sweep(r.lxcName(name))
			continue
		}
		m.Close()
		now, err := r.readRunning(name)
		if err != nil || now.Spec.Limits.anyCPU() {
			continue
		}
		if g, err := r.cgroups(name); err == nil { // it runs
			cpus, _ := numbers(g.text("cpuset", "cpuset.cpus", "cpuset.cpus"))
			all[name] = &share{wants: now.Spec.Limits, cpus: cpus}
		}
	}
	r.cpuBalancer.shares = all
	return nil
}

// move repins a running container. It succeeds if the container has just exited.
func (r *Runtime) move(name string, cpus []int) error {
	init, err := r.init(name)
	if err != nil || init == nil {
		return err
	}
	defer init.Close()
	g, err := cgroupsOf(init.pid)
	if err != nil || init.Exited() {
		return nil
	}
	return os.WriteFile(g.file("cpuset", "cpuset.cpus", "cpuset.cpus"), []byte(listOf(cpus)), 0)
}

// beginStart begins a new run of a container, and returns its number. The caller calls endStart when the start has ended.
func (r *Runtime) beginStart(name string) int {
	r.cpuBalancer.mu.Lock()
	defer r.cpuBalancer.mu.Unlock()
	if r.cpuBalancer.runs == nil {
		r.cpuBalancer.runs = map[string]runState{}
	}
	number := r.cpuBalancer.runs[name].number + 1
	r.cpuBalancer.runs[name] = runState{number: number, starting: true}
	return number
}

func (r *Runtime) endStart(name string, run int) {
	r.cpuBalancer.mu.Lock()
	defer r.cpuBalancer.mu.Unlock()
	r.cpuBalancer.runs[name] = runState{number: run}
}

// run returns the number of a container's latest run.
func (r *Runtime) run(name string) int {
	r.cpuBalancer.mu.Lock()
	defer r.cpuBalancer.mu.Unlock()
	return r.cpuBalancer.runs[name].number
}

// cleanUp releases the CPUs of an exited container, and removes the cgroups that LXC has left. It does nothing if the
// container was restarted since that run.
func (r *Runtime) cleanUp(name string, run int) {
	r.cpuBalancer.mu.Lock()
	defer r.cpuBalancer.mu.Unlock()
	if r.cpuBalancer.runs[name].number != run {
		return
	}
	err := r.findShares()
	if err == nil {
		_, err = r.rebalance(name, Limits{})
	}
	h, err2 := readHierarchies()
	if err2 == nil && h.sweep(r.lxcName(name)) {
		err2 = r.removeLXCFiles(name)
	}
	if err := errors.Join(err, err2); err != nil {
		r.log.Warn("cannot clean up after container", "container", name, "err", err)
	}
}

// releaseExited releases the CPUs of a pinned container that has exited before anything waited for it. It does nothing during
// a Start, which releases them itself if it fails.
func (r *Runtime) releaseExited(name string) {
	r.cpuBalancer.mu.Lock()
	run, pinned := r.cpuBalancer.runs[name], r.cpuBalancer.shares[name] != nil
	r.cpuBalancer.mu.Unlock()
	if !pinned || run.starting {
		return
	}
	if m, err := r.monitor(name); m != nil { // a Start has ended since the caller looked
		m.Close()
	} else if err == nil {
		r.cleanUp(name, run.number)
	}
}

// forget drops the state of a removed container.
func (r *Runtime) forget(name string) {
	r.cleanUp(name, r.run(name))
	r.cpuBalancer.mu.Lock()
	defer r.cpuBalancer.mu.Unlock()
	delete(r.cpuBalancer.runs, name)
}

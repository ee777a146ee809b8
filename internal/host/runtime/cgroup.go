package runtime

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"incusd/internal/base/wait"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// hierarchies are the host's cgroup mount points. cgroup v2 has one hierarchy for all controllers. v1 has one per
// controller, and may have an empty v2 hierarchy beside them.
type hierarchies struct {
	v1            map[string]string // mount points by controller
	v2            string            // empty if there is none
	v2Controllers []string
	hugePages     []string // the sizes of huge pages that this host has, out of HugePageSizes
}

// hierarchyCache spares most calls the mount table, which may have a line for each container.
var hierarchyCache struct {
	sync.Mutex
	value   hierarchies
	expires time.Time
}

// readHierarchies returns the hierarchies as they were at most ten seconds ago. The caller must not modify them.
func readHierarchies() (hierarchies, error) {
	c := &hierarchyCache
	c.Lock()
	defer c.Unlock()
	if now := time.Now(); now.After(c.expires) {
		h, err := scanHierarchies()
		if err != nil {
			return h, err
		}
		c.value = h
		c.expires = now.Add(10 * time.Second)
	}
	return c.value, nil
}

func scanHierarchies() (hierarchies, error) {
	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return hierarchies{}, err
	}
	h := findHierarchies(mounts)
	if h.v2 == "" && len(h.v1) == 0 {
		return h, errors.New("containers require cgroups, but none are mounted under /sys/fs/cgroup")
	}
	if h.v2 != "" {
		b, err := os.ReadFile(h.v2 + "/cgroup.controllers")
		if err != nil {
			return h, err
		}
		h.v2Controllers = strings.Fields(string(b))
	}
	for i, kilobytes := range []string{"64", "1024", "2048", "1048576"} {
		if _, err := os.Stat("/sys/kernel/mm/hugepages/hugepages-" + kilobytes + "kB"); err == nil {
			h.hugePages = append(h.hugePages, HugePageSizes[i])
		}
	}
	return h, nil
}

func findHierarchies(mounts []*mountinfo.Info) hierarchies {
	h := hierarchies{v1: map[string]string{}}
	for _, m := range mounts {
		switch m.FSType {
		case "cgroup2":
			h.v2 = m.Mountpoint
		case "cgroup":
			for option := range strings.SplitSeq(m.VFSOptions, ",") {
				if option != "rw" && option != "ro" {
					h.v1[option] = m.Mountpoint
				}
			}
		}
	}
	return h
}

// sweep removes the empty cgroups that a killed monitor or a failed start leaves. While they exist, LXC creates
// numbered ones for the next start. sweep reports whether all processes of the container have exited.
func (h hierarchies) sweep(name string) (gone bool) {
	gone = true
	roots := append(slices.Sorted(maps.Values(h.v1)), h.v2)
	for _, root := range slices.Compact(roots) {
		dir, err := os.Open(root)
		if err != nil {
			continue
		}
		groups, _ := dir.Readdirnames(-1)
		dir.Close()
		for _, group := range groups {
			payload := strings.HasPrefix(group, "lxc.payload."+name)
			if payload || strings.HasPrefix(group, "lxc.monitor."+name) {
				if busy := removeCgroup(filepath.Join(root, group)); busy && payload {
					gone = false
				}
			}
		}
	}
	return gone
}

// removeCgroup removes a cgroup with its descendants, and reports whether one of them still has a process.
func removeCgroup(group string) (busy bool) {
	var found []string
	_ = filepath.WalkDir(group, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			found = append(found, path)
		}
		return nil
	})
	for _, path := range slices.Backward(found) {
		busy = errors.Is(unix.Rmdir(path), unix.EBUSY) || busy
	}
	return busy
}

// killOrphans kills the processes that have outlived a container's monitor, and removes their cgroups.
func (h hierarchies) killOrphans(ctx context.Context, name string) error {
	for !h.sweep(name) {
		// Without cgroup.kill, init has at least been sent SIGKILL when its monitor died, which needs it thawed.
		group := "lxc.payload." + name
		g := cgroups{hierarchies: h, paths: map[string]string{"": group, "freezer": group}}
		_ = g.write(limit{v2: true, file: "cgroup.kill", value: "1"})
		_ = g.setFrozen(false)
		if !wait.Sleep(ctx, pollInterval) {
			return fmt.Errorf("wait for the processes of the container's previous run: %w", ctx.Err())
		}
	}
	return nil
}

// cgroups are those of a running container.
type cgroups struct {
	hierarchies
	paths map[string]string // by controller of version 1; the empty one is version 2
}

func cgroupsOf(pid int) (cgroups, error) {
	h, err := readHierarchies()
	if err != nil {
		return cgroups{}, err
	}
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	if err != nil {
		return cgroups{}, err
	}
	return cgroups{hierarchies: h, paths: parseCgroups(string(b))}, nil
}

// parseCgroups reads the lines of /proc/PID/cgroup. Init may have moved to a cgroup below the container's.
func parseCgroups(text string) map[string]string {
	paths := map[string]string{}
	for line := range strings.Lines(text) {
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(parts) < 3 {
			continue
		}
		path := parts[2]
		if before, after, ok := strings.Cut(path, "/lxc.payload."); ok {
			name, _, _ := strings.Cut(after, "/")
			path = before + "/lxc.payload." + name
		}
		for controller := range strings.SplitSeq(parts[1], ",") {
			paths[controller] = path
		}
	}
	return paths
}

// file returns the path of a cgroup file: that of v1 if its controller is mounted, else that of v2.
func (g cgroups) file(controller, v1, v2 string) string {
	if root, ok := g.v1[controller]; ok {
		return filepath.Join(root, g.paths[controller], v1)
	}
	return filepath.Join(g.hierarchies.v2, g.paths[""], v2)
}

// frozen is also true while the container is freezing.
func (g cgroups) frozen() bool {
	b, err := os.ReadFile(g.file("freezer", "freezer.state", "cgroup.freeze"))
	state := strings.TrimSpace(string(b))
	return err == nil && state != "THAWED" && state != "0"
}

// fullyFrozen reports whether all processes of the container are frozen.
func (g cgroups) fullyFrozen() bool {
	b, _ := os.ReadFile(g.file("freezer", "freezer.state", "cgroup.events"))
	return strings.TrimSpace(string(b)) == "FROZEN" || strings.Contains(string(b), "frozen 1")
}

func (g cgroups) setFrozen(frozen bool) error {
	values := map[bool][2]string{true: {"FROZEN", "1"}, false: {"THAWED", "0"}}[frozen]
	value := values[1]
	if _, ok := g.v1["freezer"]; ok {
		value = values[0]
	}
	return os.WriteFile(g.file("freezer", "freezer.state", "cgroup.freeze"), []byte(value), 0)
}

// Freeze freezes a container until Unfreeze, and returns when all its processes are frozen.
func (r *Runtime) Freeze(ctx context.Context, name string) error {
	g, err := r.cgroups(name)
	if err != nil {
		return err
	}
	for i := 1; ; i++ {
		if err := g.setFrozen(true); err != nil {
			return fmt.Errorf("freeze the container: %w", err)
		}
		if g.fullyFrozen() {
			return nil
		}
		if !wait.Sleep(ctx, pollInterval) {
			return errors.Join(fmt.Errorf("freeze the container: %w", ctx.Err()), g.setFrozen(false))
		}
		// cgroup v1 may miss a process that is being forked, and then waits for it forever.
		if i%10 == 0 {
			if err := g.setFrozen(false); err != nil {
				return fmt.Errorf("freeze the container: %w", err)
			}
		}
	}
}

// Unfreeze resumes a container. It succeeds if the container is not frozen, and fails if it is suspended.
func (r *Runtime) Unfreeze(_ context.Context, name string) error {
	g, err := r.cgroups(name)
	if err != nil {
		return err
	}
	return r.withFreezer(name, func() error {
		if r.suspended(name) {
			return errors.New("the container is suspended until its failover lease is renewed")
		}
		if err := g.setFrozen(false); err != nil {
			return fmt.Errorf("unfreeze the container: %w", err)
		}
		return nil
	})
}

// cgroups fails if the container does not run.
func (r *Runtime) cgroups(name string) (cgroups, error) {
	init, err := r.init(name)
	if err != nil {
		return cgroups{}, err
	}
	if init == nil {
		return cgroups{}, errors.New("the container is not running")
	}
	defer init.Close()
	return cgroupsOf(init.pid)
}

// thaw resumes the container of a process, which may have exited.
func thaw(init *process) error {
	g, err := cgroupsOf(init.pid)
	if err != nil || !g.frozen() {
		if init.Exited() {
			return nil
		}
		return err
	}
	return g.setFrozen(false)
}

package clustertest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"incusd/internal/host/hooks"
	"incusd/internal/shared/buildinfo"
)

// Hooks are the fake hooks of a server's host. They outlive its daemon. The zero value has no hook.
type Hooks struct {
	mu       sync.Mutex
	programs map[string]func(hooks.Run) int
	results  map[string]hooks.Result
	boots    int
	// build, pendingReboot and programSpace are those of the hooks.Machine.
	build, pendingReboot string
	programSpace         int64
	rebootObstacle       func() string
}

// Set installs a hook, which runs in a goroutine of its own and returns its exit status. nil removes the hook.
func (h *Hooks) Set(name string, program func(hooks.Run) int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.programs == nil {
		h.programs, h.results = map[string]func(hooks.Run) int{}, map[string]hooks.Result{}
	}
	h.programs[name] = program
}

// Boot gives the host another boot ID, and ends its pending reboot. The hooks that are running are lost.
func (h *Hooks) Boot() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.boots++
	h.pendingReboot = ""
	for id, result := range maps.Clone(h.results) {
		if result.State == hooks.Running {
			h.results[id] = hooks.Result{State: hooks.Lost}
		}
	}
}

// SetBuild sets the version that the daemon reports to rollouts.
func (h *Hooks) SetBuild(version string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.build = version
}

// SetPendingReboot sets why the host needs a reboot.
func (h *Hooks) SetPendingReboot(reason string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pendingReboot = reason
}

// SetProgramSpace sets the room for the daemon's program, in bytes. 0 means that it is unknown.
func (h *Hooks) SetProgramSpace(bytes int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.programSpace = bytes
}

// Describe returns a host with the architecture amd64.
func (h *Hooks) Describe() hooks.Machine {
	h.mu.Lock()
	defer h.mu.Unlock()
	return hooks.Machine{
		Build: cmp.Or(h.build, buildinfo.Version()), Architecture: "amd64", BootID: fmt.Sprint("boot-", h.boots),
		PendingReboot: h.pendingReboot, ProgramSpace: cmp.Or(h.programSpace, -1),
	}
}

// Check fails with hooks.ErrAbsent unless the hook was Set.
func (h *Hooks) Check(name string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.programs[name] == nil {
		return hooks.ErrAbsent
	}
	return nil
}

// List returns the hooks that were Set, and the misnamed ones as ignored files.
func (h *Hooks) List() (l hooks.Listing) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(h.programs)) {
		switch {
		case h.programs[name] == nil:
		case name == hooks.BeforeReboot, name == hooks.Reboot, name == hooks.Upgrade:
			l.Hooks = append(l.Hooks, name)
		default:
			l.Ignored = append(l.Ignored, name)
		}
	}
	return l
}

// Start runs a hook.
func (h *Hooks) Start(_ context.Context, run hooks.Run) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	program := h.programs[run.Hook]
	h.results[run.ID] = hooks.Result{State: hooks.Running}
	go func() {
		status := program(run)
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.results[run.ID].State == hooks.Running {
			h.results[run.ID] = hooks.Result{State: hooks.Exited, ExitStatus: status, Output: "output of " + run.Hook}
		}
	}()
	return nil
}

// Result returns the state of a run.
func (h *Hooks) Result(id string) hooks.Result {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.results[id]
}

// Busy returns the ID of a run that has not ended.
func (h *Hooks) Busy() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, result := range h.results {
		if result.State == hooks.Running {
			return id
		}
	}
	return ""
}

// SetRebootObstacle sets the function that answers RebootObstacle; nil for no obstacle.
func (h *Hooks) SetRebootObstacle(work func() string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.rebootObstacle = work
}

// RebootObstacle returns the work that a reboot would interrupt.
func (h *Hooks) RebootObstacle(context.Context) string {
	h.mu.Lock()
	work := h.rebootObstacle
	h.mu.Unlock()
	if work == nil {
		return ""
	}
	return work()
}

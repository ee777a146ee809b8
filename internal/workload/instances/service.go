package instances

import (
	"sync/atomic"

	"incusd/internal/base/allowance"
	"incusd/internal/base/lock"
	"incusd/internal/controller"
	"incusd/internal/server/operations"
	"incusd/internal/workload/health"
	"incusd/internal/workload/moves"
)

// Containers has the runners of this member's instances, with the operations that moves and replication need. It calls
// neither of those services, so they can depend on it, and the Service on them.
type Containers struct {
	*host
	runners *runnerSet
}

// NewContainers returns the Containers of this member. They are not reconciled until their Service runs.
func NewContainers(cfg Config) *Containers {
	h := newHost(cfg)
	runners := newRunnerSet(h)
	h.health = health.New(health.Config{Env: cfg.Env, Containers: probeTargets{h, runners}, Spawn: h.spawn, Publish: cfg.Publish})
	return &Containers{host: h, runners: runners}
}

// A Service carries out the lifecycle requests for the instances of this member. Requests that take time have a Prepare
// method, which refuses at once what it can and returns the rest as a Task.
type Service struct {
	*Containers
	Status    Status
	Exec      Exec
	Files     Files
	Logs      Logs
	Snapshots Snapshots

	moves *moves.Service
	// wake starts a scan of Run. With rescan set, that scan compares all containers with the rows.
	wake   controller.Signal
	rescan atomic.Bool
	// publishing admits one publication at a time.
	publishing *allowance.Limiter
	// exports has a lock.Write for each export of an instance, and a lock.Quiesce for each request that preempts them.
	exports lock.Table
	// takeoverSlots limits the concurrent starts of startAtOnce.
	takeoverSlots *allowance.Limiter
}

// Task and Progress are short names for the types of the Prepare methods.
type (
	Task     = operations.Task
	Progress = operations.Progress
)

const (
	progressDownload = "download_progress"
	progressUnpack   = "create_instance_from_image_unpack_progress"
	progressCopy     = operations.TransferProgress
	progressUpdate   = "update_progress"
)

// NewService returns a Service. It reconciles nothing until Run is called.
func NewService(containers *Containers, moves *moves.Service) *Service {
	h, runners := containers.host, containers.runners
	s := &Service{
		Containers: containers, Status: Status{h}, Exec: Exec{h}, Files: Files{h, runners}, Logs: Logs{h}, Snapshots: Snapshots{h, runners},
		moves: moves, wake: controller.NewSignal(),
		publishing: &allowance.Limiter{Total: 1}, takeoverSlots: &allowance.Limiter{Total: parallelism},
	}
	runners.startAtOnce = s.startAtOnce
	return s
}

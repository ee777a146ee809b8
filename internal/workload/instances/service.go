package instances

import (
	"context"
	"sync/atomic"
	"time"

	"incusd/internal/controller"
)

// A Service carries out the lifecycle requests for the instances of this member. Requests that take time have a Prepare
// method, which refuses at once what it can and returns the rest as a Task.
type Service struct {
	*host
	Status    Status
	Exec      Exec
	Files     Files
	Logs      Logs
	Snapshots Snapshots

	runners *runnerSet
	// wake starts a scan of Run. With rescan set, that scan compares all containers with the rows.
	wake   controller.Signal
	rescan atomic.Bool
	// publishing admits one publication at a time.
	publishing chan struct{}
	// runtimeChecked is the time of the last success of checkRuntime.
	runtimeChecked atomic.Pointer[time.Time]
}

// A Task is the asynchronous part of a request.
type Task func(ctx context.Context, progress Progress) error

// Progress receives the progress of a Task, under the key that the operation's metadata has for it.
type Progress func(key, text string)

const (
	progressDownload = "download_progress"
	progressUnpack   = "create_instance_from_image_unpack_progress"
	progressCopy     = "fs_progress"
)

func (p Progress) under(key string) func(text string) { return func(text string) { p(key, text) } }

// NewService returns a Service. It reconciles nothing until Run is called.
func NewService(cfg Config) *Service {
	h := newHost(cfg)
	runners := newRunnerSet(h)
	return &Service{
		host: h, Status: Status{h}, Exec: Exec{h}, Files: Files{h, runners}, Logs: Logs{h}, Snapshots: Snapshots{h, runners},
		runners: runners, wake: controller.NewSignal(), publishing: make(chan struct{}, 1),
	}
}

package api

import (
	"context"
	"io"
	"time"

	"incusd/api"
	"incusd/internal/host/runtime"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/images"
	"incusd/internal/workload/instances"
)

// Instances holds the instance services that the handlers use.
type Instances struct {
	Lifecycle InstanceLifecycle
	Status    InstanceStatus
	Exec      InstanceExec
	Files     InstanceFiles
	Logs      InstanceLogs
	Snapshots InstanceSnapshots
}

// InstancesOf returns the parts of a service.
func InstancesOf(s *instances.Service) Instances {
	return Instances{Lifecycle: s, Status: s.Status, Exec: s.Exec, Files: s.Files, Logs: s.Logs, Snapshots: s.Snapshots}
}

// InstanceLifecycle creates, changes and deletes instances; see instances.Service.
type InstanceLifecycle interface {
	PrepareCreate(ctx context.Context, view *raftstore.View, project string, post api.InstancesPost, by *api.EventRequestor) (name string, task instances.Task, err error)
	PrepareCopy(ctx context.Context, view *raftstore.View, source *state.Instance, snap *state.Snapshot, project string, post api.InstancesPost, by *api.EventRequestor) (name string, task instances.Task, err error)
	PrepareRefresh(source, i *state.Instance, post api.InstancesPost, by *api.EventRequestor) (instances.Task, error)
	PrepareRebuild(view *raftstore.View, i *state.Instance, source api.InstanceSource, by *api.EventRequestor) (instances.Task, error)
	PrepareUpdate(view *state.View, i *state.Instance, edit instances.Edit, by *api.EventRequestor) (instances.Task, error)
	PrepareRename(view *state.View, i *state.Instance, post api.InstancePost, by *api.EventRequestor) (instances.Task, error)
	PrepareMove(view *state.View, i *state.Instance, req instances.MoveRequest, by *api.EventRequestor) (instances.Task, error)
	VerifyMove(ctx context.Context, view *state.View, i *state.Instance, req instances.MoveRequest) (needed map[string]int64, err error)
	PrepareSetState(view *state.View, i *state.Instance, put api.InstanceStatePut, by *api.EventRequestor) (instances.Task, error)
	PrepareDelete(i *state.Instance, by *api.EventRequestor) (instances.Task, error)
	PrepareForget(i *state.Instance, by *api.EventRequestor) instances.Task
	ApplyProfile(ctx context.Context, project, profile string) (failures map[string]string, err error)
	Publish(ctx context.Context, id string, snap *state.Snapshot, p images.Publication, by *api.EventRequestor, progress func(string)) (fingerprint string, err error)
	Serve(ctx context.Context, conn io.ReadWriteCloser, id, snapshot string, withSnapshots, allowInconsistent bool, progress func(string)) error
	SendLegacy(ctx context.Context, id string, allowInconsistent bool, to io.Writer) error
}

// InstanceSnapshots manages the snapshots of instances; see instances.Snapshots.
type InstanceSnapshots interface {
	PrepareCreate(view *state.View, i *state.Instance, post api.InstanceSnapshotsPost, by *api.EventRequestor) (name string, task instances.SnapshotTask, err error)
	PrepareRestore(view *state.View, i *state.Instance, put api.InstancePut, by *api.EventRequestor) (instances.Task, error)
	Delete(ctx context.Context, view *state.View, snap *state.Snapshot, by *api.EventRequestor) error
	Rename(ctx context.Context, snap *state.Snapshot, name string, by *api.EventRequestor) error
	SetExpiry(ctx context.Context, snap *state.Snapshot, at time.Time, by *api.EventRequestor) error
	Size(ctx context.Context, snap *state.Snapshot) int64
}

// InstanceStatus observes containers; see instances.Status.
type InstanceStatus interface {
	Overlay(view *raftstore.View) *raftstore.View
	States(ctx context.Context, ids []string, usage bool) map[string]api.InstanceState
	Metrics(ctx context.Context, view *state.View, i *state.Instance) ([]runtime.Metric, error)
}

// InstanceExec runs commands and opens consoles; see instances.Exec.
type InstanceExec interface {
	Command(view *state.View, i *state.Instance, post api.InstanceExecPost) (runtime.Command, error)
	Start(ctx context.Context, i *state.Instance, c runtime.Command) (*runtime.Process, error)
	Console(i *state.Instance) (runtime.Terminal, error)
}

// InstanceFiles gives access to files, metadata and templates; see instances.Files.
type InstanceFiles interface {
	Open(ctx context.Context, i *state.Instance) (io.ReadWriteCloser, error)
	Metadata(ctx context.Context, i *state.Instance) (api.ImageMetadata, error)
	UpdateMetadata(ctx context.Context, i *state.Instance, change func(api.ImageMetadata) (api.ImageMetadata, error)) error
	Templates(ctx context.Context, i *state.Instance) ([]string, error)
	Template(ctx context.Context, i *state.Instance, name string) ([]byte, error)
	SetTemplate(ctx context.Context, i *state.Instance, name string, text []byte) error
	DeleteTemplate(ctx context.Context, i *state.Instance, name string) error
}

// InstanceLogs has logs and recorded command output; see instances.Logs.
type InstanceLogs interface {
	ProxyLogs(i *state.Instance) ([]string, error)
	ProxyLog(i *state.Instance, name string) ([]byte, error)
	DeleteProxyLog(i *state.Instance, name string) error
	Log(i *state.Instance) ([]byte, error)
	ConsoleLog(i *state.Instance) ([]byte, error)
	ClearConsoleLog(i *state.Instance) error
	Record(ctx context.Context, i *state.Instance, name string) (io.WriteCloser, error)
	Recorded(ctx context.Context, i *state.Instance) ([]string, error)
	OpenRecorded(ctx context.Context, i *state.Instance, name string) (io.ReadSeekCloser, error)
	DeleteRecorded(ctx context.Context, i *state.Instance, name string) error
}

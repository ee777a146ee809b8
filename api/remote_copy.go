package api

// Modes of a copy between clusters.
const (
	// ModePull makes the target connect to the source.
	ModePull = "pull"
	// ModePush makes the source connect to the target.
	ModePush = "push"
	// ModeRelay makes the client connect to both. The target is asked for ModePush.
	ModeRelay = "relay"
)

// Intents of a RemoteCopyPost.
const (
	// IntentCopy: the source stays.
	IntentCopy = "copy"
	// IntentMove: the client will delete the source with moved=true, which fails if the source has changed since the transfer began.
	// An instance with security.protection.delete is refused.
	IntentMove = "move"
)

// SourceMigration is the type of a source in another cluster.
const SourceMigration = "migration"

// The WebSockets of a copy between clusters, as the keys of their secrets.
const (
	SocketControl = "control"
	SocketData    = "fs"
)

// A RemoteOperation is an operation in another cluster that waits for a connection.
type RemoteOperation struct {
	// Operation is its URL: https://HOST:PORT/1.0/operations/ID.
	Operation string `json:"operation" yaml:"operation"`
	// Certificate is the only one that the server may present, in PEM.
	Certificate string `json:"certificate" yaml:"certificate"`
	// Secrets are keyed by WebSocket.
	Secrets map[string]string `json:"secrets" yaml:"secrets"`
}

// RemoteCopyPost sends an instance, a custom volume, or a snapshot of either to another cluster.
type RemoteCopyPost struct {
	// Name is not used: the request to the target names the copy. Incus requires it.
	Name string `json:"name" yaml:"name"`
	// Migration must be true.
	Migration bool `json:"migration" yaml:"migration"`
	// Target is the operation to connect to. Without it, the response has the secrets with which the target connects.
	Target *RemoteOperation `json:"target,omitempty" yaml:"target,omitempty"`
	// Live is refused for a running container.
	Live bool `json:"live,omitempty" yaml:"live,omitempty"`
	// InstanceOnly and VolumeOnly omit the snapshots.
	InstanceOnly bool `json:"instance_only,omitempty" yaml:"instance_only,omitempty"`
	VolumeOnly   bool `json:"volume_only,omitempty" yaml:"volume_only,omitempty"`
	// AllowInconsistent copies a running container without freezing it.
	AllowInconsistent bool `json:"allow_inconsistent,omitempty" yaml:"allow_inconsistent,omitempty"`
	// Verify is for an instance that is deleted after the copy. It compares all that is sent, even in a refresh that adds snapshots;
	// with AllowInconsistent, the snapshots. It needs the extension migration_verify, which Incus does not have.
	Verify bool `json:"verify,omitempty" yaml:"verify,omitempty"`
	// Intent is IntentCopy or IntentMove; Incus does not have it. Without it, the servers guess, and may refuse to delete a changed
	// source once within two minutes.
	Intent string `json:"intent,omitempty" yaml:"intent,omitempty"`
}

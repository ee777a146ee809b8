package api

import "time"

// Results of a request in the audit log.
const (
	// AuditUnknown: no answer came in time, or the work was interrupted. The change may or may not have been made.
	AuditUnknown = "unknown"
	// AuditStarted: the work has begun, and has not ended.
	AuditStarted = "started"
	AuditSuccess = "success"
	AuditFailure = "failure"
)

// AuditInterrupted is the Reason of an entry whose member has restarted, gone offline or been removed before it recorded a result.
const AuditInterrupted = "interrupted"

// An AuditEntry records who requested a change, and its result. It holds no secret, and no value that the request sets.
type AuditEntry struct {
	// ID identifies the request. Number orders the entries, from 1. When the result of a request changes, its entry
	// gets a new Number and Time.
	ID     string    `json:"id" yaml:"id"`
	Number uint64    `json:"number" yaml:"number"`
	Time   time.Time `json:"time" yaml:"time"`
	// StartedAt is when the request began. It is absent if the entry records only a moment, or an older release wrote it.
	StartedAt time.Time `json:"started_at,omitzero" yaml:"started_at,omitempty"`
	// User is the name of the certificate, member or Unix user. It is empty for a caller with only a token or the
	// password.
	User string `json:"user" yaml:"user"`
	// Protocol is unix, tls or cluster. Fingerprint and Address are empty for unix.
	Protocol    string `json:"protocol" yaml:"protocol"`
	Fingerprint string `json:"fingerprint,omitempty" yaml:"fingerprint,omitempty"`
	Address     string `json:"address,omitempty" yaml:"address,omitempty"`
	// Restricted is true for a client that is limited to some projects.
	Restricted bool `json:"restricted,omitempty" yaml:"restricted,omitempty"`
	// Member is the server that received the request. Target is the member that the request names, if any.
	Member string `json:"member" yaml:"member"`
	Target string `json:"target,omitempty" yaml:"target,omitempty"`
	// Executor is the ID of the member that does the work, while the result is started.
	Executor string `json:"executor,omitempty" yaml:"executor,omitempty"`
	// Action is a verb, such as create, update, rename, delete, start or exec.
	Action string `json:"action" yaml:"action"`
	// Object is the path below /1.0, such as profiles/web, or "server" for the server's configuration.
	Object  string `json:"object" yaml:"object"`
	Project string `json:"project,omitempty" yaml:"project,omitempty"`
	// InstanceID identifies the instance that the object is or belongs to, under all its names.
	InstanceID string `json:"instance_id,omitempty" yaml:"instance_id,omitempty"`
	// LatestObject and LatestProject are set if the object has since been renamed, or moved to another project. Deleted is true if
	// it has been deleted. The server derives all three for each response.
	LatestObject  string `json:"latest_object,omitempty" yaml:"latest_object,omitempty"`
	LatestProject string `json:"latest_project,omitempty" yaml:"latest_project,omitempty"`
	Deleted       bool   `json:"deleted,omitempty" yaml:"deleted,omitempty"`
	// Detail is the new name, the program that was run, the file that was written, the name on a certificate, or the cause.
	Detail string `json:"detail,omitempty" yaml:"detail,omitempty"`
	// Keys are the configuration keys, devices (devices.NAME) and properties that the request changes. MoreKeys counts
	// those that were truncated.
	Keys     []string `json:"keys,omitempty" yaml:"keys,omitempty"`
	MoreKeys int      `json:"more_keys,omitempty" yaml:"more_keys,omitempty"`
	// Former has the values of the keys before the change; an empty one was unset. It omits secrets, and values for which the
	// entry has no room.
	Former map[string]string `json:"former,omitempty" yaml:"former,omitempty"`
	// Result is the outcome of the request. Reason is the reason code of an error; its message may contain values, and
	// is not recorded.
	Result string `json:"result" yaml:"result"`
	Reason string `json:"reason,omitempty" yaml:"reason,omitempty"`
}

// Began returns when the request began, or else the time of its result.
func (e AuditEntry) Began() time.Time {
	if e.StartedAt.IsZero() {
		return e.Time
	}
	return e.StartedAt
}

// An AuditLog is GET /internal/cluster/log. Incus does not have that call.
type AuditLog struct {
	// Entries are ordered oldest first.
	Entries []AuditEntry `json:"entries" yaml:"entries"`
	// Last is the entry number from which the next request can continue.
	Last uint64 `json:"last" yaml:"last"`
}

package api

import "time"

// Results of a request in the audit log.
const (
	// AuditUnknown: no answer came in time, and the change may or may not have been made.
	AuditUnknown = "unknown"
	// AuditStarted: the work has begun. The result stays so if the member dies before the work has ended.
	AuditStarted = "started"
	AuditSuccess = "success"
	AuditFailure = "failure"
)

// An AuditEntry says who has asked for a change, and what came of it. It has names, and never a value.
type AuditEntry struct {
	// ID identifies the request. Number orders the entries, from 1. When the result of a request changes, its entry
	// gets a new Number and Time.
	ID     string    `json:"id" yaml:"id"`
	Number uint64    `json:"number" yaml:"number"`
	Time   time.Time `json:"time" yaml:"time"`
	// User is the name of the certificate or member, or the user of the unix socket. It is empty for a caller who had
	// only a token or the password.
	User string `json:"user" yaml:"user"`
	// Protocol is unix, tls or cluster. Fingerprint and Address are empty for unix.
	Protocol    string `json:"protocol" yaml:"protocol"`
	Fingerprint string `json:"fingerprint,omitempty" yaml:"fingerprint,omitempty"`
	Address     string `json:"address,omitempty" yaml:"address,omitempty"`
	// Restricted is true for a client that may use some projects only.
	Restricted bool `json:"restricted,omitempty" yaml:"restricted,omitempty"`
	// Member is the server that the caller has asked. Target is the one that the request names, if any.
	Member string `json:"member" yaml:"member"`
	Target string `json:"target,omitempty" yaml:"target,omitempty"`
	// Action is a verb, such as create, update, rename, delete, start or exec.
	Action string `json:"action" yaml:"action"`
	// Object is the path below /1.0, such as profiles/web, or "server" for the server's configuration.
	Object  string `json:"object" yaml:"object"`
	Project string `json:"project,omitempty" yaml:"project,omitempty"`
	// Detail is the new name, the program that was run, the file that was written, or the name on a certificate.
	Detail string `json:"detail,omitempty" yaml:"detail,omitempty"`
	// Keys are the keys of the configuration, the devices (devices.NAME) and the properties that the request changes.
	// MoreKeys counts those for which there was no room.
	Keys     []string `json:"keys,omitempty" yaml:"keys,omitempty"`
	MoreKeys int      `json:"more_keys,omitempty" yaml:"more_keys,omitempty"`
	// Result is one of the Audit constants. Reason is the reason code of an error, whose text may have values.
	Result string `json:"result" yaml:"result"`
	Reason string `json:"reason,omitempty" yaml:"reason,omitempty"`
}

// An AuditLog is GET /internal/cluster/log. Incus does not have that call.
type AuditLog struct {
	// Entries has the oldest first.
	Entries []AuditEntry `json:"entries" yaml:"entries"`
	// Last is the Number after which the next call can go on.
	Last uint64 `json:"last" yaml:"last"`
}

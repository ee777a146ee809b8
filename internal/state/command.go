package state

import (
	"encoding/json"
	"time"

	"incusd/api"
)

// A Command is one change of the tables. Several may share one entry of the log.
type Command struct {
	// Kind is table and verb, such as "token.claim"; one of the Kind constants.
	Kind string `json:"kind"`
	// Version is always bodyVersion. A body gains fields under a Feature instead.
	Version int `json:"version"`
	// Request is an idempotency key chosen by the proposer. Commands with the same ID take effect once. A command
	// without an ID takes effect as often as it is in the log.
	Request string `json:"request"`
	// Since is View.NextRequest from before the command was first sent. Once a request from then on has been evicted, the command
	// is not applied, because that request may have been the same. Zero disables the check. Command version 4 introduced it.
	Since uint64 `json:"since,omitempty"`
	// Time is the proposer's clock, and then the leader's, which replaces it; in UTC. It is the only clock that Apply
	// has.
	Time time.Time `json:"time"`
	// Requestor is the user or client that requested the change; nil for internal commands.
	Requestor *api.EventRequestor `json:"requestor,omitempty"`
	// Standing describes the credentials on which the requestor's permissions depend. Command version 2 introduced it.
	Standing api.Standing `json:"standing,omitzero"`
	// Audit is appended to the audit log atomically with the command's effect. Command version 2 introduced it.
	Audit *api.AuditEntry `json:"audit,omitempty"`
	// Origin is the ID of the member that proposed the command. Its events show it.
	Origin string          `json:"origin,omitempty"`
	Body   json.RawMessage `json:"body"`
}

// A Result is the outcome of one command: a value, or a rejection whose reason is the same on every member.
type Result struct {
	// Value is the JSON of the command's result; empty if the command has none.
	Value json.RawMessage `json:"value,omitempty"`
	Err   *api.Error      `json:"error,omitempty"`
	// NextRequest is set only if the command was not applied because of its Since. A proposer that has made no other attempt may
	// send the command again with this value. Such a result is never retained.
	NextRequest uint64 `json:"-"`
}

// An Event follows from an applied command. Every member emits it.
type Event struct {
	Time time.Time
	// Action and Source are those of a lifecycle event, such as "cluster-member-added"
	// and "/1.0/cluster/members/node2".
	Action, Source string
	// Project is that of the object; empty means the default one. Only events of instances have a Name.
	Project   string
	Name      string
	Context   map[string]any
	Requestor *api.EventRequestor
	// Origin is the ID of the member where it happened; empty for entries without one.
	Origin string
	// Token is set when the state of a token's operation changed. Action may then be empty.
	Token *Token
}

// A Server is one entry of Raft's committed configuration.
type Server struct {
	ID    string `json:"id"`
	Voter bool   `json:"voter"`
}

package api

import "time"

// Statuses of a warning.
const (
	WarningNew          = "new"
	WarningAcknowledged = "acknowledged"
	// WarningResolved: the cause is gone. Only the server sets this status.
	WarningResolved = "resolved"
)

// Severities of a warning.
const (
	WarningLow      = "low"
	WarningModerate = "moderate"
	WarningHigh     = "high"
)

// WarningPut is the writable part of a warning.
type WarningPut struct {
	Status string `json:"status" yaml:"status"`
}

// Warning is a current or impending problem that needs an administrator's attention.
type Warning struct {
	WarningPut `yaml:",inline"`
	UUID       string `json:"uuid" yaml:"uuid"`
	// Location is the member that the warning is about; "" if it is about the whole cluster.
	Location string `json:"location" yaml:"location"`
	Project  string `json:"project" yaml:"project"`
	Type     string `json:"type" yaml:"type"`
	// Count is how often the problem was seen.
	Count       int       `json:"count" yaml:"count"`
	FirstSeenAt time.Time `json:"first_seen_at" yaml:"first_seen_at"`
	LastSeenAt  time.Time `json:"last_seen_at" yaml:"last_seen_at"`
	LastMessage string    `json:"last_message" yaml:"last_message"`
	Severity    string    `json:"severity" yaml:"severity"`
	EntityURL   string    `json:"entity_url" yaml:"entity_url"`
	// Code is the stable name of the kind of problem; docs/reference/findings.md lists them. Incus does not have this field.
	Code string `json:"code,omitempty" yaml:"code,omitempty"`
	// EntityID tells apart the warnings with one code and location. For a diverged copy, it is the ID of the copy; any other value
	// is opaque. Incus does not have this field.
	EntityID string `json:"entity_id,omitempty" yaml:"entity_id,omitempty"`
}

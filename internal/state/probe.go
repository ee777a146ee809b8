package state

import (
	"errors"
	"time"

	"incusd/api"
)

// NewProbe returns a command that tests the path of a write, and changes nothing. It renames a member without an ID, which
// every release commits and then rejects, so it needs no Feature. It has no request ID, so its rejection is not retained.
func NewProbe(now time.Time) (Command, error) {
	return NewCommand(KindMemberRename, "", now, nil, MemberRename{})
}

// IsProbeResult reports whether err is the rejection that a committed probe gets from the tables.
func IsProbeResult(err error) bool {
	return errors.Is(err, api.MemberNotFound) || errors.Is(err, api.NotClustered)
}

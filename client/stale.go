package client

import (
	"strconv"
	"strings"
	"time"

	"incusd/api"
)

// staleHeader marks an answer that is not linearizable: the member is behind or could not reach the others, and has used
// its own copy of the state.
const staleHeader = "X-Incus-Stale"

// Stale says how old an answer may be, and why.
type Stale struct {
	// Reason is usually api.NoQuorum or api.MemberBehind.
	Reason api.Reason
	// Index is the last entry of the log that the answer contains; 0 if unknown.
	Index uint64
	// Since is when the member last knew that it was up to date; zero if unknown.
	Since time.Time
	// Voters is how many members vote; 0 if the member does not know it yet. Missing has the names of the voters that
	// do not answer the member.
	Voters  int
	Missing []string
}

// parseStale reads "no_quorum; index=N; since=T; voters=N; missing=NAME,NAME". It ignores parts that it does not
// know, because newer servers may send more.
func parseStale(header string) Stale {
	reason, rest, _ := strings.Cut(header, ";")
	s := Stale{Reason: api.Reason(strings.TrimSpace(reason))}
	for _, part := range strings.Split(rest, ";") {
		key, value, _ := strings.Cut(strings.TrimSpace(part), "=")
		switch key {
		case "index":
			s.Index, _ = strconv.ParseUint(value, 10, 64)
		case "since":
			s.Since, _ = time.Parse(time.RFC3339Nano, value)
		case "voters":
			s.Voters, _ = strconv.Atoi(value)
		case "missing":
			if value != "" {
				s.Missing = strings.Split(value, ",")
			}
		}
	}
	return s
}

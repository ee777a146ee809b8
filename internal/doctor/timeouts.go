package doctor

import (
	"time"

	"incusd/internal/raftstore"
)

// probeTimeout limits a member's attempts to reach the others, which run concurrently.
func probeTimeout() raftstore.Timeout {
	return raftstore.Timeout{Least: 700 * time.Millisecond, RoundTrips: raftstore.ProbeRoundTrips}
}

// reportTimeout is how long a member may take to report: for the connection to it, its probes, and those of its tunnels.
func reportTimeout() raftstore.Timeout {
	return raftstore.Timeout{Least: 1200 * time.Millisecond, RoundTrips: 16}
}

// contactsTimeout is how long the leader may take to return the state of its connections.
func contactsTimeout() raftstore.Timeout {
	return raftstore.Timeout{Least: 800 * time.Millisecond, RoundTrips: 5}
}

// writeTimeout is how long a member may take to return its WriteCheck. The member's own timeout is shorter, so that it can
// say why the write has failed.
func writeTimeout() raftstore.Timeout {
	return raftstore.Timeout{Least: 6 * time.Second, RoundTrips: 16}
}

// digestTimeout is how long the members may take to commit a mark, and to hash their tables.
func digestTimeout() raftstore.Timeout {
	return raftstore.Timeout{Least: 5 * time.Second, RoundTrips: 16}
}

// reachedTimeout extends reportTimeout for a member whose daemon has just completed a handshake. That member may be probing a
// slow link of which this one knows nothing.
const reachedTimeout = 5 * time.Second

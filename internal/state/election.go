package state

import "time"

// ElectionTimeout is a key of the server.
const ElectionTimeout = "cluster.election_timeout"

const KindClusterDistance = "cluster.distance"

var electionCommands = []command{declare(KindClusterDistance, applyClusterDistance, requireAdmin)}

// ClusterDistance is the body of "cluster.distance": the leader records the election timeout that the round trips between the
// voters need. It is idempotent.
type ClusterDistance struct {
	// Election is 0 if the voters share a LAN.
	Election time.Duration `json:"election"`
}

func applyClusterDistance(tx *transaction, b *ClusterDistance) (any, error) {
	if b.Election < 0 || b.Election > time.Minute {
		return nil, badRequest("%s is no election timeout", b.Election)
	}
	c := clusterOf(tx.Txn)
	c.Election = b.Election
	clusterTable.put(tx, &c)
	return nil, nil
}

package join

import (
	"context"
	"crypto/x509"
	"errors"
	"net"
	"time"

	"incusd/api"
	"incusd/internal/shared/pathmtu"
)

// Any member may run the preflight, but only the leader sends the cluster's state, and the leader may change during a
// join. So the link to the leader is tested whenever the new database does not hear from one, or lacks the state. While it
// hears from the leader, only a path that drops large packets fails the join: heartbeats pass such a path, and the state
// stalls. A leader that has reached this server in the preflight is not tested: no firewall blocks it, so it gets all of
// stepTimeout for its first message.

const (
	// leaderDialTimeout limits a connection to the leader. The leader has as long to connect to this server.
	leaderDialTimeout = 2 * time.Second
	// leaderFailures is how many consecutive tests of the same leader must fail. A single one fails with a lossy link, or
	// with a leader that has just died.
	leaderFailures = 2
)

// A leaderWatch counts the failed tests of the link to the leader.
type leaderWatch struct {
	leader   api.JoinLeader
	failures int
}

// watchLeader tests the link to leader if the new database waits for one. It returns an error once the link is known to be
// broken. leader must come from a new report, which proves that this member still leads.
func (a *attempt) watchLeader(ctx context.Context, w *leaderWatch, leader api.JoinLeader) error {
	if leader != w.leader {
		*w = leaderWatch{leader: leader}
	}
	var err error
	waits := a.database.Leader() == "" || !a.database.Synced()
	if leader.Address != "" && leader.Address != a.checkedBy && waits && a.meshKey == "" { // the mesh has tested all links
		err = a.testLeader(ctx, leader, a.found.Load().cert)
	}
	if err == nil || ctx.Err() != nil || a.database.Leader() != "" && !errors.Is(err, api.LargePacketsLost) {
		w.failures = 0
		return nil
	}
	w.failures++
	if w.failures < leaderFailures {
		return nil
	}
	return err
}

// testLeader connects to the leader, and has the leader connect to this server. It fails only if one of the two
// connections does.
func (a *attempt) testLeader(ctx context.Context, leader api.JoinLeader, cert *x509.Certificate) error {
	dialCtx, cancel := context.WithTimeout(ctx, leaderDialTimeout)
	defer cancel()
	conn, err := a.cfg.Dial(dialCtx, "tcp", leader.Address)
	if err != nil {
		// A firewall that drops all packets from the leader also drops its replies, so the direction is unknown.
		return api.Errorf(api.AddressUnreach, "The leader %s cannot reach this server, or this server cannot reach the leader: %v",
			leader.Name, err).WithHint("%s", a.leaderHint(leader))
	}
	stall := stallOf(ctx, conn)
	conn.Close()
	if stall != nil && stall.DropsLarge {
		return api.Errorf(api.AddressUnreach, "This server cannot reach the leader %s: %v", leader.Name, stall).
			WithDetail(api.LargePacketsLost).WithHint("%s", stall.Hint())
	}

	ctx, cancel = context.WithTimeout(ctx, callTimeout)
	defer cancel()
	report, err := a.cfg.Connect(leader.Address, cert).Preflight(ctx, a.claimRequest())
	if err != nil {
		a.cfg.Log.Debug("the leader has not tested this server's address", "leader", leader.Name, "err", err)
		return nil
	}
	for _, problem := range report.Problems {
		if problem.Reason == api.AddressUnreach {
			return a.unreachedBy(leader, problem)
		}
	}
	return nil
}

// stallOf makes a TLS handshake on conn, and returns nil unless it stalls.
func stallOf(ctx context.Context, conn net.Conn) *pathmtu.StallError {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err := pathmtu.Chain(ctx, conn, "")
	stall, _ := errors.AsType[*pathmtu.StallError](err)
	return stall
}

// unreachedBy names the leader in a problem that the leader has found with this server's address.
func (a *attempt) unreachedBy(leader api.JoinLeader, problem api.Error) *api.Error {
	named := api.Errorf(api.AddressUnreach, "The leader %s cannot reach this server: %s", leader.Name, problem.Message).WithDetail(problem.Detail)
	if problem.Hint != "" {
		return named.WithHint("%s", problem.Hint)
	}
	return named.WithHint("%s", a.leaderHint(leader))
}

func (a *attempt) leaderHint(leader api.JoinLeader) string {
	return "check the addresses, and that the firewalls allow TCP between " + leader.Address + " and " + a.req.ServerAddress +
		" in both directions; then join again with the same token"
}

// nameLeader names the leader in the problems with this server's address, if the leader has run the preflight for a
// cluster with other members. Those members may well reach this server.
func (a *attempt) nameLeader(report *api.JoinReport) {
	if len(report.Addresses) < 2 || report.Leader.Address != a.checkedBy {
		return
	}
	for i, problem := range report.Problems {
		if problem.Reason == api.AddressUnreach {
			report.Problems[i] = *a.unreachedBy(report.Leader, problem)
		}
	}
}

// explainNoLeader replaces the error of a database that has never heard from a leader, if the cluster has one. That
// happens if watchLeader finds nothing. The error keeps its reason, which released clients expect.
func (a *attempt) explainNoLeader(ctx context.Context, err error) error {
	if !errors.Is(err, api.NoQuorum) || a.database.Leader() != "" {
		return err
	}
	if _, refusal := a.checkClaim(ctx); refusal != nil {
		return err
	}
	return api.Errorf(api.NoQuorum, "The leader cannot reach this server at %s: the cluster works, but after %s no leader is known here",
		a.req.ServerAddress, stepTimeout).
		WithHint("check the firewalls and the MTU between this server and the leader, which incus cluster list shows; then join again with the same token")
}

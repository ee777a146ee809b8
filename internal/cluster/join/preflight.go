package join

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/resolve"
	"incusd/internal/state"
)

// prepare finds the cluster and asks it for all problems. It changes nothing anywhere.
func (a *attempt) prepare(ctx context.Context) error {
	if err := a.readToken(); err != nil {
		return err
	}
	a.progress("Contacting the cluster")
	if err := a.findOnAnyPath(ctx); err != nil {
		return err
	}
	if err := a.cfg.Failpoint.At(PointFound); err != nil {
		return err
	}
	a.progress("Running preflight checks")
	if err := a.preflight(ctx); err != nil {
		return err
	}
	return a.cfg.Failpoint.At(PointPreflight)
}

func (a *attempt) readToken() error {
	if a.req.ClusterToken == "" {
		return nil
	}
	t, err := api.ParseJoinToken(a.req.ClusterToken)
	if err != nil {
		return err
	}
	if err := t.CheckName(a.req.ServerName); err != nil {
		return err
	}
	a.token, a.req.ServerName = t, t.ServerName
	return nil
}

// explainListen replaces the failure to listen on a member's address, whose hint would suggest NAT.
func (a *attempt) explainListen(err error) error {
	if a.readToken() != nil {
		return err
	}
	if members, _, _ := a.target(); !slices.Contains(members, a.req.ServerAddress) {
		return err
	}
	return api.Errorf(api.AddressTaken, "The cluster already has a member with address: %s", a.req.ServerAddress).
		WithHint("specify the joining server's own address (ip address); incus cluster list on a member shows the members' addresses")
}

// preflight reports all problems in one error. This server may have the key of a member, because it is a clone of that
// member's host. If that is the only problem, the server generates a new key and repeats the check.
func (a *attempt) preflight(ctx context.Context) error {
	newKey, err := a.checkWithCluster(ctx)
	if !newKey {
		return err
	}
	if keyErr := a.cfg.NewKey(ctx); keyErr != nil {
		a.cfg.Log.Warn("cannot replace the server key, which a member has", "err", keyErr)
		return err
	}
	a.cfg.Log.Info("generated a new server key because a member has the previous one")
	// The cluster must be found again, because the open connections present the former key.
	if err := a.find(ctx); err != nil {
		return err
	}
	_, err = a.checkWithCluster(ctx)
	return err
}

// checkWithCluster reports all problems in one error. newKey says that a new key would solve the problem.
func (a *attempt) checkWithCluster(ctx context.Context) (newKey bool, err error) {
	problems, newKey, err := a.findProblems(ctx)
	if err != nil {
		return false, err
	}
	if others := slices.DeleteFunc(slices.Clone(problems), isKeyProblem); newKey && a.mayReplaceKey() && len(others) > 0 {
		return false, joinProblems(others) // the server will generate a new key when these problems are solved
	}
	return newKey, joinProblems(problems)
}

func isKeyProblem(p api.Error) bool { return p.Reason == api.CertTaken }

func (a *attempt) mayReplaceKey() bool { return a.cfg.Own().Generated() || a.formerID != "" }

// findProblems returns the problems that the cluster, the plan and this host have with the join. newKey is api.JoinReport.NewKey.
func (a *attempt) findProblems(ctx context.Context) (problems []api.Error, newKey bool, err error) {
	report, err := a.askCluster(ctx)
	if err != nil {
		return nil, false, fmt.Errorf("preflight check: %w", err)
	}
	if a.formerID, err = a.cfg.Vet(report, a.found.Load().cert, a.req.KeepData); err != nil {
		return nil, false, err
	}
	if len(report.Addresses) == 0 {
		report.Addresses, _, _ = a.target() // find has accepted them
	}
	a.checkedBy = a.found.Load().address
	a.nameLeader(report)
	if err := a.askForPlan(ctx); err != nil {
		return nil, false, err
	}
	problems = slices.Concat(report.Problems, a.plan.Conflicts)
	if !a.suggest { // a dialogue has yet to ask for the member's keys
		problems = append(problems, a.cfg.Builder.Check(ctx, report, a.req, a.plan.Kept)...)
	}
	if len(report.Problems) == 0 {
		problems = append(problems, a.verifyNames(ctx, report.Addresses)...)
	}
	return problems, report.NewKey, nil
}

// verifyNames returns the problems of name resolution between this server and the token's other members. Each has its own
// /etc/hosts, so the member that has run the preflight cannot speak for them. present has the members' addresses, which may
// have changed since the token was issued.
func (a *attempt) verifyNames(ctx context.Context, present []string) []api.Error {
	if !a.cfg.VerifyNames || a.token == nil || a.meshKey != "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, nameCheckTimeout)
	defer cancel()
	found := a.found.Load()
	others := collect.Filter(a.token.Addresses, func(address string) bool {
		usesName := resolve.Name(address) != "" || resolve.Name(a.req.ServerAddress) != ""
		return usesName && address != found.address && slices.Contains(present, address)
	})
	problems := wait.All(others, func(address string) []api.Error { return a.verifyNamesWith(ctx, address, found.cert) })
	return slices.Concat(problems...)
}

// verifyNamesWith is verifyNames for one member. A member that is merely offline is no problem.
func (a *attempt) verifyNamesWith(ctx context.Context, address string, cert *x509.Certificate) []api.Error {
	report, err := a.cfg.Connect(address, cert).Preflight(ctx, a.joinRequest())
	if err == nil {
		return slices.DeleteFunc(report.Problems, func(p api.Error) bool { return !p.Is(api.NameUnresolved) })
	}
	if name := resolve.Name(address); name != "" && ctx.Err() == nil {
		_, err = a.cfg.Lookup(ctx, name)
		if failure := new(net.DNSError); errors.As(err, &failure) && failure.IsTimeout { // a slow DNS server proves nothing
			return nil
		}
		if cause := a.cfg.Lookup.Explain(ctx, address, err); cause != nil {
			return []api.Error{*api.Errorf(api.AddressUnreach, "This server cannot reach the member at %s: %s", address, cause).
				WithHint("fix the name on this host (DNS or /etc/hosts); if that member is offline, removed or readdressed, issue a new token")}
		}
	}
	return nil
}

func (a *attempt) joinRequest() api.JoinRequest {
	return api.JoinRequest{
		Token:          a.req.ClusterToken,
		Password:       api.Secret(a.req.ClusterPassword),
		Name:           a.req.ServerName,
		Address:        a.req.ServerAddress,
		Certificate:    string(a.cfg.Own().CertPEM),
		Architecture:   a.cfg.Architecture,
		CommandVersion: state.CommandVersion,
		Time:           a.cfg.Now().UTC(),
		OnMesh:         a.meshKey != "",
	}
}

package clusterform

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clusterops"
	"incusd/cmd/incus/internal/dialogue"
	"incusd/cmd/incus/internal/preseed"
	"incusd/cmd/incus/internal/session"
)

// searchTimeout bounds the discovery in interactive use, where the session is already open.
const searchTimeout = time.Minute

// search returns the discovery settings for passphrase.
func (f *formFlags) search(passphrase string) session.Search {
	return session.Search{Passphrase: passphrase, Address: f.initiator}
}

// join discovers the session, waits for admission, and joins the cluster. An empty address selects a lasting address
// of the interface that the session uses. initiatorName may be empty if it is unknown.
func (s *participant) join(ctx context.Context, search session.Search, address, initiatorName string) error {
	if s.cluster.Enabled {
		return s.reportAlreadyMember(ctx, initiatorName)
	}
	if err := s.confirmDataLoss(ctx); err != nil {
		return err
	}
	// The daemon may complete a previous attempt meanwhile.
	waitCtx, stop := s.cancelWhenMember(ctx)
	defer stop()
	conn, err := s.findSession(waitCtx, search)
	if errors.Is(context.Cause(waitCtx), errBecameMember) {
		return s.reportAlreadyMember(ctx, initiatorName)
	}
	if err != nil {
		return err
	}
	defer conn.Close()
	address = client.CanonicalAddress(cmp.Or(address, lastingAddress(conn.Local())))
	disks, err := emptyDisks(ctx, s.client)
	if err != nil {
		return err
	}
	hello := session.Hello{Name: s.name, Address: address, Disks: disks, Version: api.Version, KeepsData: s.asksForPlan || s.system.KeepData}
	if err := conn.Send(session.Message{Hello: &hello}); err != nil {
		return err
	}
	s.app.Infof("Asking %s to admit this server as %s. Waiting …", conn.Host(), s.name)
	message, err := conn.Receive(waitCtx)
	switch {
	case errors.Is(context.Cause(waitCtx), errBecameMember):
		return s.reportAlreadyMember(ctx, initiatorName)
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		return api.Errorf(api.Unavailable, "The session at %s has ended; this server was not admitted, and nothing was changed", conn.Host()).
			WithHint("open another one there: incus cluster form")
	case message.Admission == nil:
		return api.Errorf(api.JoinRefused, "%s This server was not admitted, and nothing was changed", sanitize(message.End)).
			WithHint("open another session there: incus cluster form")
	}
	stop()
	return s.joinWithToken(ctx, conn, address, message.Admission)
}

// errBecameMember is the cancellation cause when this server becomes a member.
var errBecameMember = errors.New("this server is a member")

// cancelWhenMember returns a context that is canceled with errBecameMember once this server is a cluster member.
func (s *participant) cancelWhenMember(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for {
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
				return
			}
			if cluster, _, err := s.client.Cluster(ctx); err == nil && cluster.Enabled {
				s.cluster, s.name = cluster, cluster.ServerName
				cancel(errBecameMember)
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

// waitUntilMember waits for this server to learn that it is a member, which the initiator has already reported.
func (s *participant) waitUntilMember(ctx context.Context) error {
	const timeout = 20 * time.Second // an interrupted join queries the cluster for its outcome
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	waitCtx, stop := s.cancelWhenMember(ctx)
	defer stop()
	<-waitCtx.Done()
	if errors.Is(context.Cause(waitCtx), errBecameMember) {
		return nil
	}
	return api.Errorf(api.NameTaken, "The cluster has another member called %q", s.name).
		WithHint("choose another name with --name; to replace a dead member: incus cluster replace %s", s.name)
}

// findSession discovers the session. Its errors suggest likely causes.
func (s *participant) findSession(ctx context.Context, search session.Search) (*session.Conn, error) {
	limit := min(searchTimeout, s.timeout)
	if search.KeepTrying {
		limit = s.timeout
	}
	s.app.Noticef("Looking for the session …")
	searchCtx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	conn, err := search.Find(searchCtx)
	switch {
	case err == nil:
		return conn, nil
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case errors.Is(err, session.ErrPassphrase):
		apiErr := api.Errorf(api.PasswordWrong, "A session was found, but the passphrase does not match")
		if unknown := session.UnknownWords(search.Passphrase); len(unknown) > 0 && len(unknown) < 4 {
			return nil, apiErr.WithHint("generated passphrases never contain the word %s: check the output of incus cluster form on the first server", quotedList(unknown))
		}
		return nil, apiErr.WithHint("copy the command that incus cluster form has printed on the first server")
	case search.Address != "":
		return nil, api.Errorf(api.Unavailable, "No session was found at %s within %v", search.Address, limit).
			WithHint("check that incus cluster form is still running there, and that firewalls allow TCP port %d", session.Port)
	}
	return nil, api.Errorf(api.Unavailable, "No session was found on the networks of this server within %v", limit).
		WithHint("check that incus cluster form is still running on the first server. If multicast is blocked (UDP port %d), add its address: --initiator-address ADDRESS", session.Port)
}

func quotedList(words []string) string {
	return strings.Join(cli.NamesOf(words, strconv.Quote), " or ")
}

// joinWithToken joins with the token from admission, and reports progress and result to the initiator.
func (s *participant) joinWithToken(ctx context.Context, conn *session.Conn, address string, admission *session.Admission) error {
	p := &preseed.Preseed{Cluster: &preseed.Cluster{}}
	p.Cluster.Enabled, p.Cluster.ServerAddress = true, address
	p.Cluster.ClusterToken, p.Cluster.MemberConfig = admission.Token, admission.MemberConfig
	p.Cluster.KeepData, p.Cluster.Rename, p.Cluster.AllowRestart = s.system.KeepData, s.system.Rename, s.system.AllowRestart
	var err error
	if admission.Token == "" {
		err = s.waitUntilMember(ctx)
	} else {
		s.app.OnProgress = func(progress string) { _ = conn.Send(session.Message{Progress: progress}) } // the join does not depend on the initiator
		err = s.confirmAndJoin(ctx, p)
	}
	result := session.Result{}
	if err != nil {
		apiErr := api.AsError(err)
		result.Error, result.Hint = err.Error(), apiErr.NextStep()
	}
	_ = conn.Send(session.Message{Result: &result}) // on failure, the initiator polls the member list
	return s.app.ReportSuccess(err, "This server is a member of the cluster, as %s.", s.name)
}

func (s *participant) confirmAndJoin(ctx context.Context, p *preseed.Preseed) (err error) {
	if err := p.ValidateCluster(); err != nil {
		return err
	}
	if s.asksForPlan {
		s.app.OnProgress("Has instances; confirm the plan on that server")
		d := dialogue.New(s.app, s.app.Prompter(), s.client, s.server)
		if p.Cluster.MemberConfig, err = d.ConfirmPlan(ctx, p, p.Cluster.MemberConfig); err != nil {
			return err
		}
	}
	return preseed.Join(ctx, s.app, s.client, p)
}

// reportAlreadyMember handles a repeated command on a server that is already a member.
func (s *participant) reportAlreadyMember(ctx context.Context, initiatorName string) error {
	members, err := cli.MemberNames(ctx, s.client, nil)
	if err != nil {
		return err
	}
	if initiatorName == "" || slices.Contains(members, initiatorName) {
		s.app.Infof("This server is a member of a cluster already, as %s, with %s.", s.name, strings.Join(otherMembers(members, s.name), ", "))
		if len(members) == 1 {
			s.app.Warnf("it has not joined the session's cluster; %s", clusterops.LeaveHint)
		}
		return nil
	}
	refusal := api.Errorf(api.AlreadyClustered, "This server is a member of another cluster, as %q, without %q", s.name, initiatorName)
	if len(members) == 1 { // the last member cannot be removed
		return refusal.WithHint("%s", clusterops.LeaveHint)
	}
	return refusal.WithHint("remove it there first, which moves its instances to the other members: incus cluster remove %s --evacuate", s.name)
}

func otherMembers(members []string, own string) []string {
	out := slices.DeleteFunc(slices.Clone(members), func(name string) bool { return name == own })
	if len(out) == 0 {
		return []string{"no other member"}
	}
	return out
}

// confirmDataLoss asks for confirmation if this server has storage pools, which a join destroys. A preseed skips the
// prompt, as in "incus admin init". A server with instances or volumes keeps them, and asks later, when it has the plan.
func (s *participant) confirmDataLoss(ctx context.Context) error {
	if s.unattended {
		return nil
	}
	local, err := clusterops.DataOf(ctx, s.client, "")
	if err != nil {
		return err
	}
	s.asksForPlan = dialogue.HasKnownData(local)
	if s.asksForPlan {
		if !s.app.StdinIsTerminal {
			return api.Errorf(api.InUse, "This server has instances or volumes, and can join with them only after a confirmation").
				WithHint("run the command on a terminal, or use --preseed with keep_data: true")
		}
		return nil
	}
	pools, err := s.client.StoragePools(ctx)
	if err != nil || len(pools) == 0 {
		return err
	}
	names := cli.NamesOf(pools, func(p api.StoragePool) string { return p.Name })
	if !s.app.StdinIsTerminal {
		return api.Errorf(api.Conflict, "This server has storage pools (%s), which are lost when it joins a cluster", strings.Join(names, ", ")).
			WithHint("run the command on a terminal to confirm the loss, or delete the pools")
	}
	yes, err := s.app.Prompter().YesNo(ctx, fmt.Sprintf("This server has storage pools (%s). All existing data is lost when joining a cluster, continue? (yes/no) [default=no] ", strings.Join(names, ", ")), false)
	if err == nil && !yes {
		err = errors.New("User aborted configuration")
	}
	return err
}

// localIPIn returns the first address of this host in subnet, or nil.
func localIPIn(subnet *net.IPNet) net.IP {
	if all := usableAddresses(subnet); subnet != nil && len(all) > 0 {
		return net.ParseIP(all[0])
	}
	return nil
}

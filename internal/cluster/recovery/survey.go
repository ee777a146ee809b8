package recovery

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/raftstore"
	"incusd/internal/resolve"
	"incusd/internal/state"
	"incusd/internal/trust"
)

const (
	// surveyTimeout limits the concurrent queries of the other members.
	surveyTimeout = 3 * time.Second
	// silentLeaderTimeout is how long the members are queried again while one of them still follows a leader that does not
	// answer this server. A member without a vote notices only after some seconds that its leader is dead.
	silentLeaderTimeout  = 6 * time.Second
	silentLeaderInterval = 500 * time.Millisecond
)

// A Survivor is a member as Survey has found it before a recovery.
type Survivor struct {
	Name, Address string
	ID            string
	// Self is true for the server from which the cluster should be recovered.
	Self bool
	// Voter is true if the member has a vote according to the freshest log that was found.
	Voter bool
	// Reached is true if the member runs and has reported the state of its log. Last is the log's last entry, Applied the
	// last entry that the member knows to be committed, and Leader the ID of the leader that it follows.
	Reached bool
	Last    Position
	Applied uint64
	Leader  string
	// Newer is true if the member is of a later incarnation: the cluster has been recovered already.
	Newer bool
	// Removed is true if the cluster has removed this server. If Self is true, this server has recorded that itself;
	// otherwise the other member says so.
	Removed bool
	// Problem says why the member was not reached.
	Problem string

	servers []state.Server
}

// A Position is an entry of a log. The log with the later last entry is the fresher one.
type Position struct{ Term, Index uint64 }

// Compare compares positions as Raft does.
func (p Position) Compare(q Position) int {
	return cmp.Or(cmp.Compare(p.Term, q.Term), cmp.Compare(p.Index, q.Index))
}

// Survey concurrently queries the logs of all other members that this server knows. It repeats the queries while
// members follow a leader that does not answer. It blocks for some seconds at most. names may be nil.
func (s *Server) Survey(ctx context.Context, dial resolve.DialFunc, names *resolve.Cache) ([]Survivor, error) {
	for start := time.Now(); ; {
		found, err := s.survey(ctx, dial, names)
		if err != nil || !followsSilentLeader(found) || time.Since(start) > silentLeaderTimeout {
			return found, err
		}
		if !wait.Sleep(ctx, silentLeaderInterval) {
			return nil, ctx.Err()
		}
	}
}

// HasMesh reports whether the cluster has a mesh, which a recovery closes to the other members.
func (s *Server) HasMesh() bool { return s.copy.Tables.View().HasMesh() }

// followsSilentLeader reports whether members follow a leader that has not answered itself.
func followsSilentLeader(found []Survivor) bool {
	followed := ""
	for _, f := range found {
		followed = cmp.Or(followed, f.Leader)
	}
	return followed != "" && !slices.ContainsFunc(found, func(f Survivor) bool { return f.ID == followed && f.Reached })
}

func (s *Server) survey(ctx context.Context, dial resolve.DialFunc, names *resolve.Cache) ([]Survivor, error) {
	view := s.copy.Tables.View()
	if !view.Cluster().Enabled {
		return nil, notClustered()
	}
	self, ok := view.Member(s.database.ID)
	if !ok {
		return nil, api.Errorf(api.MemberRemoved, "The cluster has removed this server").
			WithHint(returnHint + ". If the cluster needs a recovery, run it on a member")
	}
	if self.State != state.MemberActive {
		return nil, api.Errorf(api.BadRequest, "This server has no database role").
			WithHint("it has not finished joining; run this on a member that has")
	}
	own, err := trust.Load(s.files.keyPair())
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	links := make([]string, 0, 2*len(self.Endorsements))
	for _, e := range self.Endorsements {
		links = append(links, e.Endorsement, e.Certificate)
	}
	if own, err = own.Chained(links...); err != nil { // for members that know only its former certificate
		return nil, err
	}
	link := s.link(own.TLS, dial, names)
	moved := s.local.Moved()
	members := view.Members()
	found := make([]Survivor, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		found[i] = Survivor{Name: m.Name, Address: m.Address, ID: m.ID}
		if move, ok := moved[m.ID]; ok && move.From == m.Address {
			found[i].Address = move.To
		}
		if m.ID == s.database.ID {
			found[i].describeSelf(s)
			continue
		}
		wg.Go(func() { found[i].query(ctx, link, m) })
	}
	wg.Wait()
	markVoters(found)
	return found, nil
}

// returnHint is the next step for a server that the cluster has left behind.
const returnHint = `to rejoin with this server's instances and volumes, start its daemon, run "incus cluster replace NAME" on a member, then "incus admin init" with that token here`

func notClustered() error {
	return api.Errorf(api.NotClustered, "This server is not clustered")
}

func (f Files) keyPair() (cert, key string) { return f.Dir + "/server.crt", f.Dir + "/server.key" }

func (s *Server) link(own tls.Certificate, dial resolve.DialFunc, names *resolve.Cache) raftstore.Link {
	return raftstore.Link{
		ID: s.database.ID, ClusterID: s.database.ClusterID, Ancestry: s.copy.Ancestry(), Certificate: own, Names: names,
		Dial: func(ctx context.Context, address string) (net.Conn, error) { return dial(ctx, "tcp", address) },
	}
}

func (f *Survivor) describeSelf(s *Server) {
	f.Self, f.Reached = true, true
	f.Last = Position{s.copy.LastTerm, s.copy.Extent.Last}
	f.Applied = max(s.local.CommitHint(s.database.ID), s.copy.Extent.Compacted)
	f.servers = s.copy.Servers
	_, f.Removed = s.local.Removal()
}

func (f *Survivor) query(ctx context.Context, link raftstore.Link, m *state.Member) {
	answer, err := raftstore.Survey(ctx, link, raftstore.Peer{ID: f.ID, Address: f.Address, Fingerprint: m.Fingerprint, Former: m.Former})
	switch {
	case raftstore.RefusedByNewer(err, link.Ancestry):
		f.Newer = true
		f.Problem = api.AsError(err).Message
	case raftstore.RefusedAsRemoved(err, link.Ancestry):
		f.Removed = true
		f.Problem = api.AsError(err).Message
	case errors.Is(err, context.DeadlineExceeded):
		f.Problem = "no answer"
	case err != nil:
		f.Problem = err.Error()
	default:
		f.Reached = true
		f.Last = Position{answer.LastTerm, answer.LastIndex}
		f.Applied = answer.Applied
		f.Leader, f.servers = answer.Leader, answer.Servers
	}
}

// freshest returns the reached member with the latest log. This server always counts as reached.
func freshest(found []Survivor) Survivor {
	return slices.MaxFunc(slices.DeleteFunc(slices.Clone(found), func(f Survivor) bool { return !f.Reached }),
		func(a, b Survivor) int { return a.Last.Compare(b.Last) })
}

func markVoters(found []Survivor) {
	for _, srv := range freshest(found).servers {
		for i := range found {
			if found[i].ID == srv.ID {
				found[i].Voter = srv.Voter
			}
		}
	}
}

// Judge decides whether the cluster may be recovered from this server's copy. refusal says why that is impossible;
// force does not help. warning says why it is not advisable; force overrules it. Judge is a pure function.
func Judge(found []Survivor) (refusal, warning *api.Error) {
	voters, votes, running := 0, false, []string{}
	for _, f := range found {
		if f.Leader != "" {
			hint := "start this server's daemon, then diagnose the other members with incus cluster doctor"
			if followsSilentLeader(found) {
				hint = "this server cannot reach the leader: check the network; if the leader is down, retry in a few seconds"
			}
			return api.Errorf(api.Conflict, "A quorum is alive: member %q follows the leader %q", f.Name, nameOf(found, f.Leader)).WithHint("%s", hint), nil
		}
		if f.Removed && !f.Self {
			return api.Errorf(api.MemberRemoved, "The cluster has removed this server, according to member %q", f.Name).
				WithHint(returnHint+". If the cluster needs a recovery, run it on %s", f.Name), nil
		}
		if f.Newer {
			return api.Errorf(api.Conflict, "The cluster has already been recovered, and includes member %q: %s", f.Name, f.Problem).
				WithHint(returnHint + ". A second recovery would create two clusters: to keep this server's state, dismantle the other cluster first"), nil
		}
		if f.Voter {
			voters++
			votes = votes || f.Self
			if f.Reached {
				running = append(running, f.Name)
			}
		}
	}
	if voters == 1 && votes {
		return api.Errorf(api.Conflict, "A quorum is alive: this server is the only voter").
			WithHint("start its daemon; no further recovery is needed"), nil
	}
	if len(running) > voters/2 {
		return api.Errorf(api.Conflict, "A quorum is alive: %d of %d voters are reachable (%s)", len(running), voters, list(running)).
			WithHint("start this server's daemon, and they elect a leader; no recovery is needed"), nil
	}
	for _, f := range found {
		if f.Self && f.Removed {
			return nil, api.Errorf(api.MemberRemoved, "The cluster has removed this server").
				WithHint(returnHint + ". If the cluster no longer exists, use --force")
		}
	}
	if best := freshest(found); !best.Self {
		i := slices.IndexFunc(found, func(f Survivor) bool { return f.Self })
		if best.Last.Compare(found[i].Last) > 0 {
			return nil, api.Errorf(api.Conflict, "Member %q holds a fresher copy (entry %d of term %d) than this server (entry %d of term %d)",
				best.Name, best.Last.Index, best.Last.Term, found[i].Last.Index, found[i].Last.Term).
				WithHint("run this command on %s; or discard its newer changes with --force", best.Name)
		}
	}
	return nil, nil
}

func nameOf(found []Survivor, id string) string {
	for _, f := range found {
		if f.ID == id {
			return f.Name
		}
	}
	return id
}

func list(names []string) string { return strings.Join(names, ", ") }

// Loss describes what a recovery from this copy may lose.
func Loss(found []Survivor) string {
	self := found[slices.IndexFunc(found, func(f Survivor) bool { return f.Self })]
	var silent, ahead []string
	for _, f := range found {
		switch {
		case !f.Reached && f.Voter:
			silent = append(silent, f.Name)
		case f.Reached && f.Last.Compare(self.Last) > 0:
			ahead = append(ahead, f.Name)
		}
	}
	text := fmt.Sprintf("The cluster continues from entry %d of term %d.", self.Last.Index, self.Last.Term)
	if len(ahead) > 0 {
		text += fmt.Sprintf(" Later entries on %s are lost.", list(ahead))
	}
	if len(silent) > 0 {
		text += fmt.Sprintf(" Later changes, which %s may have acknowledged, are lost.", list(silent))
	}
	return text
}

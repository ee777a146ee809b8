package membership

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/tokens"
	"incusd/internal/trust"
)

// A fixture is the tables of one member and a model of Raft, of which that member is the leader. Its members are called
// node1, node2 and so on; it is node1.
type fixture struct {
	controller.Store
	t      *testing.T
	tables *state.Store
	tokens *tokens.Service
	pair   *trust.KeyPair // the cluster's

	mu       sync.Mutex
	index    uint64
	entries  []string // the kinds of the commands that were applied
	leader   string
	fail     error // the error that proposals fail with
	servers  []state.Server
	steps    []string // changes of Raft's configuration
	meantime func()   // runs once, while the servers are read
	answers  map[string]time.Time
	silent   map[string]time.Time // since when a member is silent, as earlier leaders saw it
	lagging  map[string]bool
	older    map[string]int // members that run an older build
	answered chan struct{}
	logs     bytes.Buffer
}

func envOf(store controller.Store) controller.Env {
	return controller.Env{Store: store, Now: time.Now, Log: slog.New(slog.DiscardHandler)}
}

// newFixture returns a cluster of one, enabled.
func newFixture(t *testing.T) *fixture { return newBedThatKnows(t, state.CommandVersion) }

// newBedThatKnows returns a cluster of one whose members know commands up to that version.
func newBedThatKnows(t *testing.T, version int) *fixture {
	t.Helper()
	b := &fixture{
		t: t, tables: state.New(), leader: "id-1", answered: make(chan struct{}, 1),
		answers: make(map[string]time.Time), lagging: make(map[string]bool), older: make(map[string]int),
	}
	b.tokens = tokens.New(envOf(b))
	b.pair = b.newPair()
	own := b.newPair()
	b.apply(state.KindClusterInit, state.ClusterInit{ClusterID: "cluster-1", Member: state.Member{
		ID: "id-1", Certificate: string(own.CertPEM), Fingerprint: own.Fingerprint(), Architecture: "x86_64", CommandVersion: version,
	}})
	b.apply(state.KindClusterEnable, state.ClusterEnable{
		MemberID: "id-1", Name: "node1", Address: "10.1.0.1:8443", Certificate: string(b.pair.CertPEM), Key: string(b.pair.KeyPEM),
	})
	b.apply(state.KindLeaderElected, state.LeaderElected{ID: "id-1", Term: 1})
	b.setServer("id-1", true)
	b.entries = nil
	return b
}

func (b *fixture) newPair() *trust.KeyPair {
	pair, err := trust.GenerateAt(time.Now().Add(-time.Hour), trust.Server)
	if err != nil {
		b.t.Fatal(err)
	}
	return pair
}

// apply proposes a command that must succeed.
func (b *fixture) apply(kind string, body any) {
	b.t.Helper()
	cmd, err := state.NewCommand(kind, "", time.Now(), nil, body)
	if err == nil {
		_, err = b.Propose(b.t.Context(), cmd)
	}
	if err != nil {
		b.t.Fatalf("%s: %v", kind, err)
	}
}

// joiner issues a token for node<n> and claims it.
func (b *fixture) joiner(n int) *trust.KeyPair {
	b.t.Helper()
	token, err := b.tokens.Issue(b.t.Context(), fmt.Sprintf("node%d", n), nil)
	if err != nil {
		b.t.Fatal(err)
	}
	pair := b.newPair()
	if _, err := b.tokens.Claim(b.t.Context(), tokens.Text(token), pair.Cert, true, nil); err != nil {
		b.t.Fatal(err)
	}
	return pair
}

// admit makes node<n> a joining member, in Raft as a non-voter.
func (b *fixture) admit(n int) {
	b.t.Helper()
	id := fmt.Sprintf("id-%d", n)
	b.apply(state.KindMemberAdmit, state.MemberAdmit{
		ID: id, Fingerprint: b.joiner(n).Fingerprint(), Name: fmt.Sprintf("node%d", n), Address: fmt.Sprintf("10.1.0.%d:8443", n),
		Architecture: "x86_64", CommandVersion: b.tables.View().CommandVersion(),
	})
	b.setServer(id, false)
}

// join makes node<n> a full member that answers.
func (b *fixture) join(n int) {
	b.t.Helper()
	b.admit(n)
	b.answer(n)
	b.apply(state.KindMemberActivate, state.MemberActivate{ID: fmt.Sprintf("id-%d", n)})
}

// member returns node<n>.
func (b *fixture) member(n int) *state.Member {
	m, ok := b.tables.View().Member(fmt.Sprintf("id-%d", n))
	if !ok {
		b.t.Fatalf("there is no member %d", n)
	}
	return m
}

// answer notes that node<n> answered just now.
func (b *fixture) answer(n int) {
	b.mu.Lock()
	b.answers[fmt.Sprintf("id-%d", n)] = time.Now()
	b.mu.Unlock()
	select {
	case b.answered <- struct{}{}:
	default:
	}
}

// keepAnswering answers for members every 50 ms until the test ends or stop is called.
func (b *fixture) keepAnswering(members ...int) (stop func()) {
	ctx, cancel := context.WithCancel(b.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for wait.Sleep(ctx, 50*time.Millisecond) {
			b.mu.Lock()
			for _, n := range members {
				b.answers[fmt.Sprintf("id-%d", n)] = time.Now()
			}
			b.mu.Unlock()
		}
	})
	return func() { cancel(); wg.Wait() }
}

// lead runs the leader's loops until stop is called.
func (b *fixture) lead() (stop func()) {
	ctx, cancel := context.WithCancel(b.t.Context())
	var wg sync.WaitGroup
	env := envOf(b)
	env.Log = slog.New(slog.NewTextHandler(&b.logs, nil))
	wg.Go(func() { NewLeader(env, b, Settings{}).Run(ctx) })
	return func() { cancel(); wg.Wait() }
}

func (b *fixture) setServer(id string, voter bool) {
	b.mu.Lock()
	b.servers = slices.DeleteFunc(slices.Clone(b.servers), func(s state.Server) bool { return s.ID == id })
	b.servers = append(b.servers, state.Server{ID: id, Voter: voter})
	servers := b.servers
	b.mu.Unlock()
	b.tables.SetServers(servers)
}

func (b *fixture) removeServer(id string) {
	b.mu.Lock()
	b.servers = slices.DeleteFunc(slices.Clone(b.servers), func(s state.Server) bool { return s.ID == id })
	servers := b.servers
	b.mu.Unlock()
	b.tables.SetServers(servers)
}

// takeSteps returns the changes of Raft's configuration since it was last called, and takeEntries the kinds of the
// commands.
func (b *fixture) takeSteps() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	steps := b.steps
	b.steps = nil
	return steps
}

func (b *fixture) takeEntries() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	entries := b.entries
	b.entries = nil
	return entries
}

// ID implements Store.
func (b *fixture) ID() string { return "id-1" }

func (b *fixture) Departed(context.Context, *state.Member) bool { return true }

// Probe implements Store. A member answers once the test has noted an answer of it.
func (b *fixture) Probe(_ context.Context, id string) (time.Duration, error) {
	if took, ok := b.LastAnswer(id); ok {
		return took, nil
	}
	return 0, errors.New("connection refused")
}

// Local implements LeaderStore.
func (b *fixture) Local() *raftstore.View {
	b.mu.Lock()
	defer b.mu.Unlock()
	return &raftstore.View{View: b.tables.View(), Leader: b.leader}
}

// Read implements Store.
func (b *fixture) Read(ctx context.Context) (*raftstore.View, error) { return b.Local(), ctx.Err() }

func (b *fixture) Basis(ctx context.Context) (*raftstore.View, error) { return b.Read(ctx) }

// Propose implements Store. It stamps the command and applies it at once.
func (b *fixture) Propose(_ context.Context, cmd state.Command) (state.Result, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.fail != nil {
		return state.Result{}, b.fail
	}
	cmd.Time = time.Now().UTC()
	entry, err := state.EncodeEntry([]state.Command{cmd})
	if err != nil {
		return state.Result{}, err
	}
	b.index++
	b.entries = append(b.entries, cmd.Kind)
	results, _, err := b.tables.Apply(b.index, 1, entry)
	switch {
	case err != nil:
		return state.Result{}, err
	case results[0].Err != nil:
		return results[0], results[0].Err
	}
	return results[0], nil
}

func (b *fixture) setFailure(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.fail = err
}

// Servers implements Raft. So do all methods below.
func (b *fixture) Servers() []state.Server {
	b.mu.Lock()
	meantime := b.meantime
	b.meantime = nil
	b.mu.Unlock()
	if meantime != nil {
		meantime()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.servers)
}

func (b *fixture) step(what, id string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.steps = append(b.steps, what+" "+id)
}

func (b *fixture) AddNonvoter(_ context.Context, id string) error {
	b.step("add", id)
	b.setServer(id, false)
	return nil
}

func (b *fixture) Promote(_ context.Context, id string) error {
	b.step("promote", id)
	b.setServer(id, true)
	return nil
}

func (b *fixture) Demote(_ context.Context, id string) error {
	if id == b.ID() {
		return errors.New("a leader cannot take its own vote away")
	}
	b.step("demote", id)
	b.setServer(id, false)
	return nil
}

func (b *fixture) Remove(_ context.Context, id string) error {
	b.step("remove", id)
	b.removeServer(id)
	return nil
}

// TransferLeadership blocks, as Raft's method does, until this member stops leading.
func (b *fixture) TransferLeadership(ctx context.Context, to ...string) (string, error) {
	b.step("transfer", to[0])
	<-ctx.Done()
	return "", ctx.Err()
}

func (b *fixture) SilentFor(id string) (time.Duration, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	since, ok := b.silent[id]
	return time.Since(since), ok
}

func (b *fixture) LastAnswer(id string) (time.Duration, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	at, ok := b.answers[id]
	return time.Since(at), ok
}

func (b *fixture) Answered() <-chan struct{} { return b.answered }

func (b *fixture) CaughtUp(id string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.lagging[id]
}

// Distance puts all members on one LAN.
func (*fixture) Distance(string) (time.Duration, bool) { return time.Millisecond, true }

// VoterDistances is never needed on a LAN.
func (*fixture) VoterDistances(context.Context, string) ([]time.Duration, error) { return nil, nil }

// BuildKnows returns the present version, except for members that run an older build.
func (b *fixture) BuildKnows(id string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if knows, ok := b.older[id]; ok {
		return knows
	}
	return state.CommandVersion
}

func (b *fixture) setBuild(n, knows int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.older[fmt.Sprintf("id-%d", n)] = knows
}

func (b *fixture) setLagging(n int, lagging bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lagging[fmt.Sprintf("id-%d", n)] = lagging
}

// prober knows the fingerprint of the server at each address.
type prober map[string]string

func (p prober) Probe(ctx context.Context, address string, _ func()) (string, error) {
	switch fp := p[address]; fp {
	case "":
		return "", errors.New("connection refused")
	case "silent":
		<-ctx.Done()
		return "", ctx.Err()
	default:
		return fp, nil
	}
}

func newID() string { return uuid.NewString() }

func requireReason(t *testing.T, err error, want api.Reason) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("error is %v, expected reason %s", err, want)
	}
}

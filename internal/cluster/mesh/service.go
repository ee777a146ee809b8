package mesh

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/base/lock"
	"incusd/internal/controller"
	"incusd/internal/host/wireguard"
	"incusd/internal/localstore"
	"incusd/internal/peer"
	"incusd/internal/resolve"
	"incusd/internal/state"
)

const (
	// interval is the time between two probes of a peer, and between two repairs of the interface.
	interval = 2 * time.Second
	// callTimeout limits a call to another member, or a proposal.
	callTimeout = 5 * time.Second
)

// A Host has this server's interface; see wireguard.Interface.
type Host interface {
	Ensure(ctx context.Context, cfg wireguard.Config) (wireguard.Device, error)
	Apply(changes []wireguard.Change) error
	Ping(ctx context.Context, from netip.Addr, targets []netip.Addr, size int) (map[netip.Addr]time.Duration, error)
	Remove(ctx context.Context) error
	Unroute(prefix netip.Prefix)
}

// Config has the dependencies of a Service. All fields but Names are required.
type Config struct {
	controller.Env
	Host  Host
	Local *localstore.Store
	// Excluded returns why this server is excluded from its cluster; nil if it is not.
	Excluded func() *api.Error
	// Names gets the members' addresses in the mesh, and Lookup resolves the names in endpoints.
	Names  *resolve.Cache
	Lookup resolve.Func
	// UnderlayMTU returns the MTU of the interface with an address of this host.
	UnderlayMTU func(address netip.Addr) (int, error)
	// Listen makes the daemon listen on exactly these addresses of the mesh.
	Listen func(addresses []string)
	// Peer reaches a member on any path, and Direct only at its cluster address.
	Peer   peer.Transports
	Direct func(m *state.Member) *peer.Transport
}

// A record is the part of the mesh that the local store keeps.
type record struct {
	// Member is the ID of the local database that Directory is from.
	Member    string    `json:"member,omitempty"`
	Directory Directory `json:"directory,omitzero"`
	// Key is the private key in use, and NextKey its successor. Epoch is the state.Cluster.MeshEpoch of the newer one.
	Key     api.Secret `json:"key,omitempty"`
	NextKey api.Secret `json:"next_key,omitempty"`
	Epoch   int        `json:"epoch,omitempty"`
	// KeyIsInvited says that Key derives from the token with which this member has joined.
	KeyIsInvited bool `json:"key_is_invited,omitempty"`
	// Port is the last configured UDP port that has worked; see portChoice.
	Port int `json:"port,omitempty"`
	// Answering is how many members the better port must reach, during a change of the port.
	Answering int `json:"answering,omitempty"`
	// Routes is by the peer's address in the mesh.
	Routes map[netip.Addr]route `json:"routes,omitempty"`
	// Invitation is set while this server joins a cluster. It takes the place of Directory and Key.
	Invitation *invitation `json:"invitation,omitempty"`
}

// A route is what has last worked to reach a peer.
type route struct {
	Endpoint netip.AddrPort `json:"endpoint,omitzero"`
	// Direct says that the member has also answered at its cluster address, outside the mesh.
	Direct bool `json:"direct,omitempty"`
}

// A Service maintains this server's end of the mesh.
type Service struct {
	cfg Config
	// wake starts a pass of the interface's loop, and the others those of probe and talk, which sleep without a mesh.
	wake, probeNow, talkNow controller.Signal
	// status is nil without a mesh. Reading it never waits for the interface.
	status atomic.Pointer[api.MeshMember]
	// block is what last kept this pending member waiting despite its links; otherwise nil.
	block atomic.Pointer[block]
	// roundsAlone counts the consecutive rounds of talk in which the other hosts were online, and none answered in the mesh. It
	// belongs to that loop. Probes that have failed during an outage of the whole network do not count.
	roundsAlone int

	// mu serializes the changes of the interface, and guards the fields below.
	mu        lock.Mutex
	record    record
	saved     record // as the local store has it
	preflight *preflight
	// layout, device, mtu and problem are the results of the last reconciliation. device is zero if the interface does not work.
	layout  layout
	device  wireguard.Device
	mtu     int
	problem error
	links   map[netip.Addr]*link
	port    portChoice
	// departed has the members that have just left, by ID.
	departed map[string]departure
	// expected has the public keys that peers are about to use, each with the end of the wait for it.
	expected map[string]time.Time
	// rotation says what the switch to NextKey waits for.
	rotation string
	// mayBeCopy is set from the start of a server that lacks its member's address until Confirm.
	mayBeCopy bool
}

// New returns the service. It changes nothing until Start.
func New(cfg Config) *Service {
	return &Service{
		cfg: cfg, wake: controller.NewSignal(), probeNow: controller.NewSignal(), talkNow: controller.NewSignal(),
		links: map[netip.Addr]*link{}, departed: map[string]departure{},
	}
}

// Start brings the mesh up as the local store has it. It needs no database. A failure of the host is not fatal: Run retries.
//
// A host that lacks its member's address gets no peers until Confirm. It may be a copy, whose handshake would divert the original's traffic.
func (s *Service) Start(ctx context.Context) error {
	text, err := s.cfg.Local.Mesh()
	if err != nil || text == nil {
		return err
	}
	defer s.lock()()
	if err := json.Unmarshal(text, &s.record); err != nil {
		return fmt.Errorf("the mesh in the local store: %w", err)
	}
	s.saved = s.record.clone()
	own, _ := netip.ParseAddrPort(s.desired().self.Address)
	_, notOwn := s.cfg.UnderlayMTU(own.Addr())
	s.mayBeCopy = notOwn != nil && s.record.Invitation == nil
	if err := s.apply(ctx); err != nil {
		s.cfg.Log.Warn("cannot bring the mesh up; retrying", "err", err)
	}
	return nil
}

// Confirm says that the first search for an original of this member has ended. Config.Excluded has its result.
func (s *Service) Confirm() {
	defer s.lock()()
	s.mayBeCopy = false
	s.wake.Notify()
}

// Run maintains the mesh until ctx ends. The interface stays afterwards.
func (s *Service) Run(ctx context.Context) {
	var loops sync.WaitGroup
	defer loops.Wait()
	loops.Go(func() { s.repeat(ctx, s.probeNow, s.probe) })
	loops.Go(func() { s.repeat(ctx, s.talkNow, s.talk) })
	loop := controller.Loop{Watch: controller.Members, Wake: s.wake, Retry: interval, Failure: "cannot maintain the mesh; retrying"}
	loop.Run(ctx, s.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		defer s.lock()()
		err := s.reconcile(ctx)
		if s.expectsSwitch() {
			pass.RepeatIn(switchPoll)
		} else if s.layout.exists() {
			pass.RepeatIn(interval)
		}
		return err
	})
}

// Sync reconciles the interface now. Run reports and retries a failure.
func (s *Service) Sync(ctx context.Context) {
	defer s.lock()()
	_ = s.reconcile(ctx)
}

// repeat calls work every interval while there is a mesh, and when now yields a value.
func (s *Service) repeat(ctx context.Context, now controller.Signal, work func(context.Context)) {
	controller.Loop{Wake: now}.Run(ctx, s.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		if s.status.Load() != nil {
			pass.RepeatIn(interval)
			work(ctx)
		}
		return nil
	})
}

// lock locks the service. Its result publishes the status, and unlocks.
func (s *Service) lock() (unlock func()) {
	release := s.mu.Lock("")
	return func() {
		if s.status.Swap(s.describe()) == nil && s.layout.exists() {
			s.probeNow.Notify()
			s.talkNow.Notify()
		}
		release()
	}
}

func (r record) clone() record {
	r.Routes = maps.Clone(r.Routes)
	return r
}

// save writes the record if more than the index of its directory has changed.
func (s *Service) save() error {
	r, old := s.record, s.saved
	if r.Key == "" && r.Invitation == nil {
		r = record{} // a server without a mesh stores nothing
	}
	isSame := r.Member == old.Member && r.Key == old.Key && r.NextKey == old.NextKey && r.Epoch == old.Epoch && r.Port == old.Port &&
		r.Invitation == old.Invitation && maps.Equal(r.Routes, old.Routes) && r.Directory.hasSamePeers(old.Directory)
	if isSame {
		return nil
	}
	var text json.RawMessage
	if r.Key != "" || r.Invitation != nil {
		text, _ = json.Marshal(r) // none of its types can fail
	}
	if err := s.cfg.Local.SetMesh(text); err != nil {
		return fmt.Errorf("save the mesh: %w", err)
	}
	s.saved = r.clone()
	return nil
}

// Status returns this member's end of the mesh; nil if it has none.
func (s *Service) Status() *api.MeshMember {
	if !s.cfg.Store.Local().HasMesh() { // a preflight or an invitation is no mesh yet
		return nil
	}
	return s.status.Load()
}

// IsEndpoint reports whether a peer was last reached at an address, or has it in its key cluster.mesh_endpoint.
func (s *Service) IsEndpoint(address netip.Addr) bool {
	defer s.lock()()
	for _, r := range s.record.Routes {
		if r.Endpoint.Addr().Unmap() == address {
			return true
		}
	}
	return slices.ContainsFunc(s.layout.peers, func(p api.MeshPeer) bool {
		host, _, _ := api.SplitMeshEndpoint(p.Endpoint) // not its cluster address, which may be in another site's private subnet
		return endpoint{host: host}.literal().Addr() == address
	})
}

func (s *Service) describe() *api.MeshMember {
	l := s.layout
	if !l.exists() {
		return nil
	}
	status := &api.MeshMember{
		Name: l.self.Name, Address: l.addressOf(l.self).String(), Port: s.device.Port, PublicKey: wireguard.PublicKey(s.privateKey()),
		Interface: s.device.Name, Implementation: s.device.Implementation, MTU: s.mtu, Rotation: s.rotation, Links: []api.MeshLink{},
	}
	if s.problem != nil {
		status.Problem = withHint(s.problem)
	}
	for _, p := range l.peers {
		observed, isProbed := s.links[l.addressOf(p)]
		if !isProbed || p.Number == 0 || s.hasDeparted(p) {
			continue
		}
		shown := api.MeshLink{To: p.Name, Up: observed.failures == 0, RoundTripMS: float64(observed.roundTrip.Microseconds()) / 1000}
		shown.DropsLarge = shown.Up && observed.narrowRounds >= narrowAfter
		if at := s.device.Peers[keyInUse(p, s.device.Peers)].Endpoint; at.IsValid() {
			shown.Endpoint = at.String()
		}
		status.Links = append(status.Links, shown)
	}
	return status
}

// withHint returns the message of an error with its own hint.
func withHint(err error) string {
	if hint := api.AsError(err).Hint; hint != "" {
		return err.Error() + " (" + hint + ")"
	}
	return err.Error()
}

// StatusEndpoint asks a member for its Status.
var StatusEndpoint = peer.Get[*api.MeshMember]("/internal/cluster/mesh/status")

// Show gathers the members' ends of the mesh. It works without a quorum.
func (s *Service) Show(ctx context.Context, view *state.View) api.ClusterMesh {
	shown := api.ClusterMesh{Enabled: view.HasMesh(), Members: []api.MeshMember{}}
	if !shown.Enabled {
		return shown
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	local := func() (*api.MeshMember, error) { return s.Status(), nil }
	for _, answer := range StatusEndpoint.CallEach(ctx, s.cfg.Peer, view.MeshMembers(), peer.None{}, s.cfg.Store.ID(), local) {
		if answer.Err == nil && answer.Value != nil {
			shown.Members = append(shown.Members, *answer.Value)
			continue
		}
		p := answer.Member.MeshPeer()
		shown.Members = append(shown.Members, api.MeshMember{
			Name: p.Name, Address: state.MeshAddress(view.MeshPrefix(), p.Number).String(), Port: p.UDPPort(), PublicKey: p.Key,
			Silent: true, Links: []api.MeshLink{},
		})
	}
	clearExpectedDrops(shown.Members)
	return shown
}

// clearExpectedDrops excuses the links to members with a lower MTU. The overlays have the lowest one, and so send no larger packets.
func clearExpectedDrops(members []api.MeshMember) {
	mtus := map[string]int{}
	for _, m := range members {
		mtus[m.Name] = m.MTU
	}
	for i, m := range members {
		links := slices.Clone(m.Links) // this member's status is shared
		for n, l := range links {
			links[n].DropsLarge = l.DropsLarge && (mtus[l.To] == 0 || mtus[l.To] >= m.MTU)
		}
		members[i].Links = links
	}
}

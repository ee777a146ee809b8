package mesh

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/host/wireguard"
	"incusd/internal/state"
)

const (
	// lookupTimeout limits the resolution of an endpoint. A later answer serves the next round.
	lookupTimeout = 500 * time.Millisecond
	// forcedRetry is after how many failed rounds another endpoint is tried although the peer's packets arrive.
	forcedRetry = 4
	// maxRetries limits the entries that one round replaces. The kernel takes long for each, and a removal waits meanwhile.
	maxRetries = 32
	// pathTimeout is how long a new peer may take to answer: enough to try each of its endpoints twice.
	pathTimeout = 12 * time.Second
	// sizeInterval is how often a working link gets a probe with the interface's MTU. narrowAfter such losses in a row are no accident.
	sizeInterval, narrowAfter = 30 * time.Second, 2
)

// A link has the results of the probes of one peer.
type link struct {
	// failures counts the rounds since the last answer, and retries the endpoints that were tried meanwhile.
	failures, retries int
	retried           time.Time
	roundTrip         time.Duration
	// received is the peer's count of bytes after the previous round.
	received int64
	// isHalfOpen says that the peer's packets have arrived in the previous round, without a session.
	isHalfOpen bool
	// hasYielded says that the previous round has postponed a retry.
	hasYielded bool
	// directDue is when the peer's cluster address is tested again.
	directDue time.Time
	// narrowRounds counts the consecutive probes with the interface's MTU that were lost, and sizeDue is the time of the next.
	narrowRounds int
	sizeDue      time.Time
}

// observe records the result of a round, and reports whether the peer should be tried at another endpoint. While its packets
// arrive, it has just made a handshake, which a new entry would discard.
//
// Two handshakes that cross both fail, and so would the retries of two ends whose rounds are in step. The end that yields therefore
// postpones such a retry by one round.
func (l *link) observe(roundTrip time.Duration, answered bool, entry wireguard.Peer, yields bool) (isDue bool) {
	isHeard, wasHalfOpen := entry.Received > l.received, l.isHalfOpen
	l.roundTrip, l.received, l.isHalfOpen = roundTrip, entry.Received, isHeard && !entry.HasSession
	if answered {
		l.failures, l.retries, l.hasYielded = 0, 0, false
		return false
	}
	l.failures++
	isDue = !isHeard || l.failures%forcedRetry == 0
	if l.hasYielded {
		l.hasYielded = false
		return isDue || l.isHalfOpen
	}
	l.hasYielded = isDue && yields && (wasHalfOpen || l.isHalfOpen)
	return isDue && !l.hasYielded
}

// current returns the layout of the last reconciliation, with the interface's UDP port and MTU.
func (s *Service) current() (l layout, port, mtu int) {
	defer s.lock()()
	return s.layout, s.device.Port, s.mtu
}

// A retry is a silent peer with the endpoints that it may have.
type retry struct {
	peer      api.MeshPeer
	link      *link
	endpoints []netip.AddrPort
	// keepsSession says that the peer's packets arrive, so that its entry may carry traffic although the probes fail.
	keepsSession bool
}

// probe pings all peers once, and tries another endpoint for those that are silent.
func (s *Service) probe(ctx context.Context) {
	l, port, mtu := s.current()
	// If the interface is missing, no peer answers, and the status has the cause.
	roundTrips, _ := s.cfg.Host.Ping(ctx, l.addressOf(l.self), collect.Map(l.peers, l.addressOf), 0)
	s.probeSizes(ctx, l, slices.Collect(maps.Keys(roundTrips)), mtu)
	hasAnswered := func(p api.MeshPeer) bool {
		_, answered := roundTrips[l.addressOf(p)]
		return answered
	}
	candidates := wait.All(l.peers, func(p api.MeshPeer) []netip.AddrPort {
		if hasAnswered(p) {
			return nil
		}
		return s.resolve(ctx, p)
	})
	defer s.lock()()
	if ctx.Err() != nil {
		return
	}
	_ = s.apply(ctx) // it reads the peers' counters and endpoints; the interface's loop logs a failure
	var retries []retry
	for i, p := range l.peers {
		if s.layout.prefix != l.prefix || !slices.Contains(s.layout.peers, p) {
			continue // its entry has changed during the round
		}
		if r, isDue := s.recordProbe(p, roundTrips, candidates[i]); isDue {
			retries = append(retries, r)
		}
	}
	if s.device.Name == "" {
		return
	}
	if members := collect.Filter(l.peers, func(p api.MeshPeer) bool { return p.Number != 0 }); len(members) > 0 {
		s.judgePort(port, len(collect.Filter(members, hasAnswered)), len(members))
	}
	_ = s.changePeers(takeRetries(l, retries)) // the next round tries again
}

// probeSizes sends packets with the interface's MTU to those of the answering peers that are due.
func (s *Service) probeSizes(ctx context.Context, l layout, answering []netip.Addr, mtu int) {
	unlock := s.lock()
	due := collect.Filter(answering, func(a netip.Addr) bool { return s.links[a] != nil && time.Now().After(s.links[a].sizeDue) })
	unlock()
	if len(due) == 0 {
		return
	}
	roundTrips, err := s.cfg.Host.Ping(ctx, l.addressOf(l.self), due, mtu)
	defer s.lock()()
	for _, a := range due {
		observed := s.links[a]
		if _, answered := roundTrips[a]; observed != nil && answered {
			observed.narrowRounds, observed.sizeDue = 0, time.Now().Add(sizeInterval)
		} else if observed != nil && err == nil {
			observed.narrowRounds++
		}
	}
}

// recordProbe updates a peer's link and route, and reports whether a retry is due. The caller holds the lock.
func (s *Service) recordProbe(p api.MeshPeer, roundTrips map[netip.Addr]time.Duration, candidates []netip.AddrPort) (retry, bool) {
	address, entry := s.layout.addressOf(p), s.device.Peers[keyInUse(p, s.device.Peers)]
	known, observed := s.record.Routes[address], collect.Entry(&s.links, address)
	roundTrip, answered := roundTrips[address]
	wasUp := observed.failures == 0 && known.Endpoint.IsValid()
	keepsSession := entry.HasSession && entry.Received > observed.received && p.NextKey == ""
	yields := address.Less(s.layout.addressOf(s.layout.self))
	isDue := observed.observe(roundTrip, answered, entry, yields)
	if answered && entry.Endpoint.IsValid() {
		known.Endpoint = entry.Endpoint
		collect.Put(&s.record.Routes, address, known)
	} else if !answered && wasUp && p.Number != 0 {
		s.cfg.Log.Warn("a member does not answer in the mesh", "member", p.Name, "endpoint", known.Endpoint)
	}
	endpoints := collect.Filter(collect.Union([]netip.AddrPort{known.Endpoint}, candidates...), netip.AddrPort.IsValid)
	isDue = isDue && len(endpoints) > 0
	if isDue && !wasUp && observed.retries == 0 {
		observed.retries++ // the new entry has had the first endpoint
	}
	return retry{p, observed, endpoints, keepsSession}, isDue
}

// takeRetries returns the changes for those retries that have waited longest, and counts them.
func takeRetries(l layout, retries []retry) (changes []wireguard.Change) {
	slices.SortStableFunc(retries, func(a, b retry) int { return a.link.retried.Compare(b.link.retried) })
	for _, r := range retries[:min(len(retries), maxRetries)] {
		at := r.endpoints[r.link.retries%len(r.endpoints)]
		r.link.retries++
		r.link.retried = time.Now()
		if r.keepsSession { // the peer's next packet corrects a wrong endpoint
			changes = append(changes, wireguard.Change{Key: r.peer.Key, Addresses: l.addressesOf(r.peer), Endpoint: at})
			continue
		}
		changes = append(changes, planRetry(l, r.peer, at)...)
		r.link.received = 0
	}
	return changes
}

// resolve returns the IP addresses and ports at which a peer may be.
func (s *Service) resolve(ctx context.Context, p api.MeshPeer) (all []netip.AddrPort) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	for _, e := range endpointsOf(p) {
		found, _ := s.cfg.Lookup.Addresses(ctx, e.host) // the other endpoints remain
		for _, ip := range found {
			all = append(all, netip.AddrPortFrom(ip.Unmap(), uint16(e.port)))
		}
	}
	return all
}

// awaitPaths sends packets of the full size, or of maxSize, to peers, until enough have answered or pathTimeout has passed. It returns
// the others.
func (s *Service) awaitPaths(ctx context.Context, peers []api.MeshPeer, enough, maxSize int) (silent []api.MeshPeer, err error) {
	l, _, mtu := s.current()
	mtu = min(mtu, maxSize)
	silent = slices.Clone(peers)
	for deadline := time.Now().Add(pathTimeout); len(peers)-len(silent) < enough && time.Now().Before(deadline); {
		roundTrips, err := s.cfg.Host.Ping(ctx, l.addressOf(l.self), collect.Map(silent, l.addressOf), mtu)
		if err != nil {
			return nil, err
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		silent = slices.DeleteFunc(silent, func(p api.MeshPeer) bool {
			_, answered := roundTrips[l.addressOf(p)]
			return answered
		})
	}
	s.markUp(collect.Filter(peers, func(p api.MeshPeer) bool { return !slices.Contains(silent, p) }))
	return silent, nil
}

// markUp corrects the links of peers that have just answered, whose last round may be from before they had an interface.
func (s *Service) markUp(peers []api.MeshPeer) {
	defer s.lock()()
	for _, p := range peers {
		collect.Entry(&s.links, s.layout.addressOf(p)).failures = 0
	}
	s.probeNow.Notify()
}

// explainSilence returns the obstacle between this server, which is called self, and a peer that awaitPaths has not reached.
// toSelf says how to publish a forwarded port of this server.
func (s *Service) explainSilence(p api.MeshPeer, self, toSelf string) *api.Error {
	defer s.lock()()
	if observed, ok := s.links[s.layout.addressOf(p)]; ok && observed.failures == 0 {
		return api.Errorf(api.AddressUnreach, "The path between %s and %s drops the mesh's packets of %d bytes", self, p.Name, s.mtu+state.WireGuardOverhead).
			WithHint("set the MTU of their network interfaces to that of the path, or let the path pass IP fragments")
	}
	return api.Errorf(api.AddressUnreach, "The mesh has no path between %s and %s", self, p.Name).
		WithHint("allow UDP port %[1]d to %[2]s in the firewalls. If both are behind NAT, forward that port to %[2]s, and run: "+
			"incus cluster set %[2]s cluster.mesh_endpoint=PUBLIC-ADDRESS[:PORT]; or forward UDP port %[3]d to %[4]s, and %[5]s",
			p.UDPPort(), p.Name, s.layout.self.UDPPort(), self, toSelf)
}

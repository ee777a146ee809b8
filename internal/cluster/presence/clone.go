package presence

import (
	"context"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/doctor"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

const (
	// cloneCheckTimeout limits one check.
	cloneCheckTimeout = 3 * time.Second
	// cloneCheckInterval is the time between two checks while this member has no leader.
	cloneCheckInterval = 3 * time.Second
	// addressQueryTimeout limits the query for the address that other members have for this one.
	addressQueryTimeout = time.Second
	// addressQuerySample is the number of members queried. In a large cluster without a leader, every member queries.
	addressQuerySample = 5
)

// A CloneDetector detects that this server is a clone of a member that runs elsewhere.
type CloneDetector struct {
	// Database returns the local database.
	Database func() *raftstore.Store
	Peers    *peer.Pool
	// KeyPair returns this server's key pair.
	KeyPair func() *trust.KeyPair
	// Process identifies this run of the daemon in its health report.
	Process string
	// Dir is the state directory, which the error's hint names.
	Dir string
	// Checked is called after the check at the start.
	Checked func()
}

// Run checks once at the start, and then while the server has no leader: a leader never contacts a clone. It returns
// when ctx ends.
func (c CloneDetector) Run(ctx context.Context) {
	_ = c.check(ctx, c.Database()) // the store logs an exclusion, and reports it to every request
	c.Checked()
	for wait.Sleep(ctx, cloneCheckInterval) {
		if store := c.Database(); store.Health().NoLeader > cloneCheckInterval {
			_ = c.check(ctx, store)
		}
	}
}

// check excludes this server from the cluster and fails with api.MemberCopied if another process answers as this member
// at an address that the cluster has for it. If the server is already excluded, check fails with that reason.
func (c CloneDetector) check(ctx context.Context, store *raftstore.Store) error {
	if reason := store.FenceReason(); reason != nil {
		return reason
	}
	view := store.Local()
	m, ok := view.Member(store.ID())
	if !ok || !view.Cluster().Enabled || store.Excluded() != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, cloneCheckTimeout)
	defer cancel()
	// A clone receives no log entries, so other members may know a newer address.
	others := slices.DeleteFunc(view.Members(), func(o *state.Member) bool { return o.ID == m.ID })
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	others = others[:min(len(others), addressQuerySample)]
	for _, address := range slices.Compact(append([]string{m.Address}, c.queryAddresses(ctx, others, m.Name)...)) {
		if c.runsAt(ctx, store.ID(), address) {
			reason := errCloned(m.Name, address, c.Dir)
			store.Fence(reason)
			return reason
		}
	}
	return nil
}

// runsAt reports whether another process answers at address with this server's key and ID.
func (c CloneDetector) runsAt(ctx context.Context, id, address string) bool {
	transport := c.Peers.Pinned(trust.MemberServerName, c.KeyPair().Fingerprint())
	defer transport.CloseIdleConnections()
	report, _, err := doctor.FetchReport(ctx, transport, address)
	return err == nil && report.ID == id && report.Process != c.Process && report.ShutOut == ""
}

// queryAddresses concurrently asks members for the address of the member called name, and returns the distinct answers.
func (c CloneDetector) queryAddresses(ctx context.Context, members []*state.Member, name string) []string {
	ctx, cancel := context.WithTimeout(ctx, addressQueryTimeout)
	defer cancel()
	var out []string
	for _, known := range peer.Get[api.ClusterMember]("/1.0/cluster/members/"+url.PathEscape(name)).CallAll(ctx, c.Peers.To, members, peer.None{}) {
		if address := strings.TrimPrefix(known.URL, "https://"); address != "" && !slices.Contains(out, address) {
			out = append(out, address)
		}
	}
	return out
}

func errCloned(name, address, dir string) *api.Error {
	return api.Errorf(api.MemberCopied, "This server is a copy of member %q, which is running at %s with the same key and store", name, address).
		WithHint("to use it as a new server, stop incusd here, move %s aside and start incusd; it can then join under a new name. To keep it as %s, permanently stop incusd at %s and restart it here", dir, name, address)
}

package images

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"incusd/internal/config"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// replicateTimeout limits how long a request that adds an image waits for its replicas.
const replicateTimeout = 10 * time.Minute

// replicaTargets returns the members that should fetch an under-replicated image. Every member computes the same
// answer: candidates are ordered by a hash, which also spreads images over the cluster. Replicas on offline members
// count; those on members that are being removed do not.
func replicaTargets(view *raftstore.View, fingerprint string) []*state.Member {
	wanted := int(config.GetInt(view.ConfigOf(copiesKey), copiesKey))
	sources := view.ImageHolders(fingerprint)
	replicas := len(slices.DeleteFunc(slices.Clone(sources), func(m *state.Member) bool { return m.Removal != nil }))
	if len(sources) == 0 || wanted >= 0 && replicas >= wanted {
		return nil
	}
	candidates := slices.DeleteFunc(view.Hosts(), func(m *state.Member) bool {
		return hasMember(sources, m.ID) || m.Removal != nil || m.Offline
	})
	if wanted < 0 {
		return candidates
	}
	order := func(m *state.Member) string {
		sum := sha256.Sum256([]byte(fingerprint + m.ID))
		return string(sum[:])
	}
	slices.SortFunc(candidates, func(a, b *state.Member) int { return cmp.Compare(order(a), order(b)) })
	return candidates[:min(wanted-replicas, len(candidates))]
}

func hasMember(members []*state.Member, id string) bool {
	return slices.ContainsFunc(members, func(m *state.Member) bool { return m.ID == id })
}

// missingCopies returns the fingerprints of the images that a member should fetch.
func missingCopies(view *raftstore.View, member string) []string {
	return slices.DeleteFunc(view.ImageFingerprints(), func(fingerprint string) bool {
		return !hasMember(replicaTargets(view, fingerprint), member)
	})
}

// A retry is the backoff state of an image that could not be fetched.
type retry struct {
	at    time.Time
	delay time.Duration
}

// fetchMissing fetches the replicas that this member should have. It takes and returns the pending retries by
// fingerprint, so that one failing image does not delay the others.
func (s *Service) fetchMissing(ctx context.Context, view *raftstore.View, retries map[string]retry) map[string]retry {
	next := map[string]retry{}
	for _, fingerprint := range missingCopies(view, s.cfg.Store.ID()) {
		last := retries[fingerprint]
		if time.Now().Before(last.at) {
			next[fingerprint] = last
		} else if err := s.fetch(ctx, fingerprint, false, func(string) {}); err != nil && ctx.Err() == nil {
			s.cfg.Log.Warn("image replication failed; retrying", "fingerprint", fingerprint, "err", err)
			delay := min(max(2*last.delay, retryInterval), upkeepInterval)
			next[fingerprint] = retry{time.Now().Add(delay), delay}
		}
	}
	return next
}

// FetchReplica copies an image to this member. It blocks until the cluster has recorded the replica.
func (s *Service) FetchReplica(ctx context.Context, fingerprint string) error {
	if err := s.fetch(ctx, fingerprint, false, func(string) {}); err != nil {
		return err
	}
	return s.cfg.Propose(ctx, state.KindImageFiles, state.ImageFiles{MemberID: s.cfg.Store.ID(), Has: []string{fingerprint}}, nil)
}

// replicate asks the target members to fetch a new image, and waits for them. A failure is only logged: the image
// exists, and each member's upkeep loop retries. The caller must not hold the image's lock.
func (s *Service) replicate(ctx context.Context, fingerprint string) {
	ctx, cancel := context.WithTimeout(ctx, replicateTimeout)
	defer cancel()
	var requests sync.WaitGroup
	for _, m := range replicaTargets(s.cfg.Store.Local(), fingerprint) {
		requests.Go(func() {
			if err := s.requestReplica(ctx, m, fingerprint); err != nil {
				s.cfg.Log.Warn("image is not replicated yet", "member", m.Name, "fingerprint", fingerprint, "err", err)
			}
		})
	}
	requests.Wait()
}

// requestReplica calls FetchReplica on another member. The response body is the error text, or empty.
func (s *Service) requestReplica(ctx context.Context, m *state.Member, fingerprint string) error {
	call := peer.Call{Method: http.MethodPost, Address: m.Address, Path: PathFiles + fingerprint, Agent: peer.Agent}
	answer, err := peer.Open(ctx, s.cfg.Peer(m), call)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	failure, err := io.ReadAll(io.LimitReader(answer.Body, maxAnswer))
	if len(failure) > 0 {
		return errors.New(string(failure))
	}
	return err
}

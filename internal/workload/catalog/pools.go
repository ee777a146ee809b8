package catalog

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// A scannedPool is a pool with its unknown volumes.
type scannedPool struct {
	pool    storage.Pool
	unknown []*unknownVolume
	// adoption is the command that gives this member the pool; nil if it has it.
	adoption *state.EntityRecover
}

// scanPools reads the requested pools, or all pools of the cluster if there are none. A pool of the cluster that cannot be
// read is skipped, and described in notes.
func (s *Service) scanPools(ctx context.Context, view *state.View, requested []api.StoragePoolsPost) (pools []scannedPool, notes []string, err error) {
	if len(requested) == 0 {
		for _, row := range view.Entities(state.EntityPool) {
			if !row.Deleting {
				requested = append(requested, api.StoragePoolsPost{Name: row.Name})
			}
		}
	}
	seen := map[string]bool{}
	for _, post := range requested {
		if seen[post.Name] {
			continue
		}
		seen[post.Name] = true
		row, known := view.Pool(post.Name)
		if known {
			s.awaitEarlierImport(ctx, view, row)
		}
		found, err := s.scanPool(ctx, view, row, post, pools)
		switch {
		case err == nil:
			pools = append(pools, found)
		case row == nil || ctx.Err() != nil || post.Config["source"] != "":
			return nil, nil, fmt.Errorf("Storage pool %q: %w", post.Name, err) //nolint // begins the message of an API error
		default:
			notes = append(notes, fmt.Sprintf("Storage pool %q was not scanned: %v", post.Name, err))
		}
	}
	return pools, notes, nil
}

// scanPool reads one pool. row is nil if the cluster does not have it.
func (s *Service) scanPool(ctx context.Context, view *state.View, row *state.Entity, post api.StoragePoolsPost, others []scannedPool) (found scannedPool, err error) {
	if pool, err := s.cfg.Pool(post.Name); err == nil && row != nil && pool.ID == row.ID {
		if source := post.Config["source"]; source != "" && source != pool.Config["source"] && source != pool.Config["volatile.initial_source"] {
			return found, api.Errorf(api.Conflict, "The pool exists with the source %q", pool.Config["source"]).WithHint("recover the other source under a new pool name")
		}
		found.pool = pool
		if err := s.cfg.Storage.MountPool(ctx, pool); err != nil {
			return found, err
		}
		found.unknown, err = s.findUnknown(ctx, pool)
		s.guessContentTypes(ctx, found.unknown)
		return found, err
	}
	wanted, err := s.poolToAdopt(view, row, post)
	if err != nil {
		return found, err
	}
	pool, release, err := s.cfg.Storage.OpenPool(ctx, wanted, func(p storage.Pool) error { return checkUnclaimed(view, s.cfg.Store.ID(), p, others) })
	if err != nil {
		return found, err
	}
	defer release()
	records, err := s.cfg.Storage.ReadRecords(ctx, pool, []string{storage.PoolKey})
	if err != nil {
		return found, err
	}
	r, err := decodeRecord(storage.PoolKey, records[storage.PoolKey])
	if err != nil {
		r = &record{} // the request and the driver's defaults have to do
	}
	found.pool, found.adoption = pool, adoptionOf(view, s.cfg.Store.ID(), pool, r, post.Description)
	found.unknown, err = s.findUnknown(ctx, pool)
	s.guessContentTypes(ctx, found.unknown)
	return found, err
}

// poolToAdopt returns the name, driver and location of a pool that this member does not have.
func (s *Service) poolToAdopt(view *state.View, row *state.Entity, post api.StoragePoolsPost) (p storage.Pool, err error) {
	p = storage.Pool{Name: post.Name, Driver: post.Driver}
	switch self, _ := view.Member(s.cfg.Store.ID()); {
	case self != nil && self.Witness:
		return p, self.CheckHost()
	case row != nil:
		if err := view.PermitPoolRecovery(row, s.cfg.Store.ID()); err != nil {
			return p, err
		}
		p.Driver, p.Config = row.Type, collect.Merge(row.Config, row.Members[s.cfg.Store.ID()].Config)
	case len(view.Hosts()) > 1:
		return p, api.Errorf(api.BadRequest, "Storage pool recovery not supported when clustered").
			WithHint("define the pool for each member first (incus storage create %s DRIVER --target MEMBER, with source= for this one), then repeat the recovery", post.Name)
	case post.Driver == "":
		return p, api.Errorf(api.NotFound, "Storage pool not found").WithHint("specify the driver and the source of a pool that the database does not know")
	}
	if err := api.ValidateName(p.Name); err != nil {
		return p, api.Errorf(api.NameInvalid, "Invalid storage pool name: %v", err)
	}
	given := collect.Merge(post.Config, nil)
	maps.DeleteFunc(given, func(_, value string) bool { return value == "" })
	if _, err := storage.ValidatePool(p.Driver, nil, given); err != nil {
		return p, err
	}
	p.Config = collect.Merge(p.Config, given)
	return p, nil
}

// checkUnclaimed refuses data that a member already uses as a pool, or that the request has named before.
func checkUnclaimed(view *state.View, self string, p storage.Pool, others []scannedPool) error {
	for _, row := range view.Entities(state.EntityPool) {
		for _, m := range view.Members() {
			part, has := row.Members[m.ID]
			if has && (m.ID != self || row.Name != p.Name) && p.SameMarker(storage.Pool{ID: row.ID, Owner: cmp.Or(part.Mark, m.ID)}) {
				return api.Errorf(api.Conflict, "The source is in use as the storage pool %q of %s", row.Name, m.Name).WithHint("run incus admin recover on that server, without adding a pool")
			}
		}
	}
	if at := slices.IndexFunc(others, func(other scannedPool) bool { return other.pool.SameMarker(p) }); at >= 0 {
		return api.Errorf(api.Conflict, "The source is also that of the storage pool %q", others[at].pool.Name).WithHint("name each source once")
	}
	return nil
}

// adoptionOf returns the command that adopts a pool. The keys that locate it take precedence over those of its record.
func adoptionOf(view *state.View, member string, p storage.Pool, r *record, description string) *state.EntityRecover {
	config := collect.Merge(r.Config, p.Config)
	delete(config, "source.wipe")
	if config["source"] != r.Config["source"] {
		delete(config, "volatile.initial_source")
	}
	b := &state.EntityRecover{
		ID: r.ID, Kind: state.EntityPool, Name: p.Name, Type: p.Driver, Description: cmp.Or(description, r.Description), CreatedAt: r.CreatedAt,
		Config: map[string]string{}, MemberID: member, MemberConfig: map[string]string{}, Mark: p.Owner,
	}
	if _, taken := view.Entity(b.ID); taken || b.ID == "" {
		b.ID = uuid.NewString()
	}
	for key, value := range config {
		if storage.MemberSpecific(p.Driver, key) {
			b.MemberConfig[key] = value
		} else {
			b.Config[key] = value
		}
	}
	return b
}

package daemon

import (
	"errors"
	"os"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/localstore"
	"incusd/internal/server/listen"
)

// NeedsStart reports whether this server's daemon, which is stopped, has work to do even without a client: it must
// be reachable over the network, is a member of a cluster, or has containers, which may have to start at boot.
// NeedsStart changes nothing. It returns false while the daemon runs, and if it never ran here. It fails with
// api.BadRequest in the state directory of another product.
func (p Paths) NeedsStart() (bool, error) {
	if err := p.CheckOurs(); err != nil {
		return false, err
	}
	local, peers, err := localstore.Look(p.localStore())
	switch {
	case errors.Is(err, os.ErrNotExist), errors.Is(err, api.Conflict):
		return false, nil
	case err != nil:
		return false, err
	}
	if len(listen.Addresses(local)) > 0 || len(peers) > 0 {
		return true, nil
	}
	containers, err := os.ReadDir(p.containers())
	return len(containers) > 0, durable.IgnoreMissing(err)
}

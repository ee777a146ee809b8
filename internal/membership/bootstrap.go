package membership

import (
	"context"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// A FormingStore is the replicated store that Bootstrap works on: that of a server which is its only member.
type FormingStore interface {
	ID() string
	Read(ctx context.Context) (*raftstore.View, error)
	Propose(ctx context.Context, cmd state.Command) (state.Result, error)
}

// Bootstrap makes a standalone server the first member of a cluster. One entry gives the server its name and address,
// and the cluster its key pair. What the server holds stays. It fails with api.AlreadyClustered, unless this server
// formed the cluster under the same name and address: then the first answer was lost, and Bootstrap succeeds.
func Bootstrap(
	ctx context.Context, store FormingStore, name, address string, pair *trust.KeyPair, now func() time.Time, requestor *api.EventRequestor,
) error {
	if err := api.ValidateMemberName(name); err != nil {
		return err
	}
	if address == "" {
		return api.NoAddress
	}
	view, err := store.Read(ctx)
	if err != nil {
		return err
	}
	if view.Cluster().Enabled {
		self, ok := view.Member(store.ID())
		if ok && self.Name == name && self.Address == address && self.Token == "" {
			return nil // a member that joined has a token
		}
		return api.AlreadyClustered
	}
	_, err = raftstore.Propose(ctx, store, state.KindClusterEnable, now(), requestor, state.ClusterEnable{
		MemberID:    store.ID(),
		Name:        name,
		Address:     address,
		Certificate: string(pair.CertPEM),
		Key:         string(pair.KeyPEM),
	})
	return err
}

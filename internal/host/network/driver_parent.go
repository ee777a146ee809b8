package network

import (
	"context"
	"fmt"

	"incusd/api"
)

// parentDriver is the base of the types that use an existing interface of the host, which the key "parent" names. It
// checks that the parent exists, creates nothing and runs no services.
type parentDriver struct{}

func (parentDriver) validateName(string) error             { return nil }
func (parentDriver) validate(_, _ map[string]string) error { return nil }

func (parentDriver) fillIn(config map[string]string) (map[string]string, error) { return config, nil }

func (parentDriver) createdLinks(Network) []string    { return nil }
func (parentDriver) requiredLinks(n Network) []string { return []string{n.Config["parent"]} }

func (parentDriver) attachment(n Network) Attachment {
	return Attachment{Unsupported: fmt.Sprintf("interfaces on networks of type %q", n.Type)}
}

func (parentDriver) checkLinks(_ *Manager, n Network, _ string) error {
	parent := n.Config["parent"]
	if parent == "" {
		return api.Errorf(api.ConfigInvalid, "A network of type %q requires the key %q, the name of a host interface", n.Type, "parent")
	}
	link, err := find(parent)
	if err == nil && link == nil {
		return api.Errorf(api.ConfigInvalid, "Parent interface %q doesn't exist on this member", parent)
	}
	return err
}

func (parentDriver) checkConflicts(_ *Manager, _, _ Network) error        { return nil }
func (parentDriver) setUpLinks(*Manager, Network) ([]string, error)       { return nil, nil }
func (parentDriver) pruneLinks(_, _ Network) error                        { return nil }
func (parentDriver) removeLinks(context.Context, *Manager, Network) error { return nil }

func (parentDriver) checkServices(_ context.Context, _ *Manager, _, _ Network) error { return nil }
func (parentDriver) setRules(context.Context, *Manager, Network) error               { return nil }
func (parentDriver) startServices(context.Context, *Manager, Network) error          { return nil }
func (parentDriver) stopServices(*Manager, Network) error                            { return nil }
func (parentDriver) checkEffective(Network) error                                    { return nil }

func (parentDriver) leases(*Manager, Network) ([]api.NetworkLease, error) {
	return []api.NetworkLease{}, nil
}

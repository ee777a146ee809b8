package network

import (
	"context"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/config/keys"
)

// types has one row per network type. A new type needs a driver and a row here.
var types = map[string]networkType{
	"bridge":   {bridgeDriver{}, bridgeKeys, Traits{OwnsBridge: true, MemberKey: "bridge.external_interfaces"}},
	"macvlan":  {macvlanDriver{}, macvlanKeys, Traits{NeedsParent: true, MemberKey: "parent"}},
	"physical": {physicalDriver{}, physicalKeys, Traits{NeedsParent: true, ExclusiveParent: true, MemberKey: "parent"}},
	"sriov":    {sriovDriver{}, sriovKeys, Traits{NeedsParent: true, MemberKey: "parent"}},
}

// DefaultType is the type of a network that is created without one.
const DefaultType = "bridge"

type networkType struct {
	driver driver
	keys   keys.Table
	traits Traits
}

// Traits are the properties of a network type that other packages depend on.
type Traits struct {
	// OwnsBridge is true if the network creates a bridge with its own name, and serves DHCP and DNS on it.
	OwnsBridge bool
	// NeedsParent is true if each member must name an existing interface in the key "parent".
	NeedsParent bool
	// ExclusiveParent is true if no other network may use the parent, unless that is a bridge.
	ExclusiveParent bool
	// MemberKey is the member-specific key that a joining server is asked for.
	MemberKey string
}

// Types returns the sorted names of the supported network types.
func Types() []string { return slices.Sorted(maps.Keys(types)) }

// TraitsOf returns the traits of a network type; the zero value for an unknown type.
func TraitsOf(kind string) Traits { return types[kind].traits }

// A driver implements one network type. Drivers are stateless: the Manager holds the state, takes the locks, orders the
// steps and rolls back. Every method that changes the host is idempotent, and copes with an interrupted earlier call.
type driver interface {
	configDriver
	linkDriver
	serviceDriver
}

// A configDriver interprets a network's configuration. It does not change the host.
type configDriver interface {
	// validateName applies the type's own rules for network names.
	validateName(name string) error
	// validate checks combinations of keys, unless their values equal the stored ones.
	validate(config, stored map[string]string) error
	// fillIn sets the values that are chosen once, when the network is created. It may modify config.
	fillIn(config map[string]string) (map[string]string, error)
	createdLinks(n Network) []string
	requiredLinks(n Network) []string
	attachment(n Network) Attachment
}

// A linkDriver manages a network's interfaces. The caller holds Manager.links.
type linkDriver interface {
	// checkLinks rejects a network that cannot start at all. formerName is its name before a rename.
	checkLinks(m *Manager, n Network, formerName string) error
	// checkConflicts rejects the additions from before to next that conflict with the host's other interfaces.
	checkConflicts(m *Manager, before, next Network) error
	// setUpLinks creates and configures the interfaces. It returns the optional interfaces that do not exist yet.
	setUpLinks(m *Manager, n Network) (missing []string, err error)
	// pruneLinks reverts the settings that before has and next lacks. setUpLinks follows.
	pruneLinks(before, next Network) error
	// removeLinks removes the interfaces, with their firewall rules and files.
	removeLinks(ctx context.Context, m *Manager, n Network) error
}

// A serviceDriver manages the services on a network's interfaces: firewall rules, tunnels, DHCP and DNS.
type serviceDriver interface {
	// checkServices rejects a configuration that the services would not accept. before is zero for a new network.
	checkServices(ctx context.Context, m *Manager, before, next Network) error
	setRules(ctx context.Context, m *Manager, n Network) error
	startServices(ctx context.Context, m *Manager, n Network) error
	stopServices(m *Manager, n Network) error
	// checkEffective reports a setting of a running network that cannot take effect.
	checkEffective(n Network) error
	leases(m *Manager, n Network) ([]api.NetworkLease, error)
}

// driverFor returns the driver of a type. An unknown type gets one that never changes the host.
func driverFor(kind string) driver {
	if t, ok := types[kind]; ok {
		return t.driver
	}
	return parentDriver{}
}

func (n Network) driver() driver { return driverFor(n.Type) }

// CreatedLinks returns the names of the interfaces that the network creates.
func (n Network) CreatedLinks() []string { return n.driver().createdLinks(n) }

// RequiredLinks returns the names of the interfaces that must exist before the network is created.
func (n Network) RequiredLinks() []string { return n.driver().requiredLinks(n) }

// An Attachment says how a container's NIC connects to a network.
type Attachment struct {
	// Kind and Parent are the values for the fields of NIC.
	Kind, Parent string
	// Unsupported, if set, describes the NICs that this daemon cannot attach, as a plural noun phrase.
	Unsupported string
}

// Attachment returns how NICs connect to the network. n.Config must include this member's keys.
func (n Network) Attachment() Attachment { return n.driver().attachment(n) }

package state

import (
	"encoding/json"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
)

// ListenAddress parses the listen address of a forward.
func ListenAddress(text string) (netip.Addr, error) {
	a, ok := parseForwardAddress(text)
	switch {
	case !ok:
		return a, invalidForward("Failed parsing address forward listen address %.80q", text).
			WithHint("use an IPv4 or IPv6 address without a prefix length")
	case a.IsUnspecified():
		return a, invalidForward("Cannot use unspecified address: %q", a).
			WithHint("use an address of a member or, on an overlay, an unused address of the members' LAN; only a proxy device listens on all addresses")
	case !a.IsGlobalUnicast():
		return a, invalidForward("Cannot use loopback, link-local or multicast address: %q", a).
			WithHint("to listen on a loopback address, use a proxy device")
	}
	return a, nil
}

func parseForwardAddress(text string) (netip.Addr, bool) {
	a, err := netip.ParseAddr(strings.TrimSpace(text))
	return a.Unmap(), err == nil && a.Zone() == ""
}

func invalidForward(format string, args ...any) *api.Error {
	return api.Errorf(api.ConfigInvalid, format, args...)
}

// checkNewForward is checkForward with the checks of the listen address, which never changes.
func (tx *readTx) checkNewForward(given Forward) (*Forward, *Entity, error) {
	f, network, err := tx.checkForward(given)
	if err != nil {
		return nil, nil, err
	}
	if _, ok := activeMember(tx.Txn, f.MemberID); f.MemberID != "" && !ok {
		return nil, nil, refuse(api.MemberNotFound)
	}
	if f.MemberID == "" && slices.ContainsFunc(network.possibleStates(), func(e *Entity) bool { return !e.IsOverlay() }) {
		return nil, nil, api.Errorf(api.Conflict, "A cluster-wide forward requires an overlay, and network %q is not one yet",
			network.Name).
			WithHint("run the command again")
	}
	if err := tx.checkListenAddress(f, network); err != nil {
		return nil, nil, err
	}
	if forwardTable.isFull(tx.counts) {
		return nil, nil, api.Errorf(api.TooMany, "There are %d network forwards, which is the limit", MaxForwards).
			WithHint("delete unused ones: incus network forward delete NETWORK ADDRESS")
	}
	return f, network, nil
}

// checkForward validates a forward, and returns it in canonical form, with its network.
func (tx *readTx) checkForward(f Forward) (*Forward, *Entity, error) {
	network, ok := entityTable.get(tx.Txn, primary, f.NetworkID)
	switch {
	case !ok || network.Kind != EntityNetwork || network.Deleting:
		return nil, nil, api.Errorf(api.NotFound, "Network not found")
	case network.Type != "bridge":
		return nil, nil, api.Errorf(api.BadRequest, "Network driver %q does not support forwards", network.Type).
			WithHint("use a bridge, or a proxy device")
	case !network.Created:
		return nil, nil, api.Errorf(api.BadRequest, "Network %q is pending", network.Name).
			WithHint("finish its creation: incus network create %s", network.Name)
	}
	listen, err := ListenAddress(f.Listen)
	if err != nil {
		return nil, nil, err
	}
	f.Reserved = nil
	data, err := json.Marshal(f)
	must(err)
	if len(data) > MaxForwardRow {
		return nil, nil, api.Errorf(api.TooLarge, "The forward has %d bytes, the limit is %d", len(data), MaxForwardRow).
			WithHint("combine ports into lists and ranges")
	}
	f.Listen = listen.String()
	if f.Config, err = tx.forwardConfig(f.Config, listen, network); err != nil {
		return nil, nil, err
	}
	if f.Ports, err = forwardPorts(&f, listen, network, tx.keepsSharedTarget(&f)); err != nil {
		return nil, nil, err
	}
	tx.inheritTargets(&f)
	return &f, network, tx.checkClusterPorts(&f, listen)
}

// forwardConfig validates the configuration of a forward, and returns it in canonical form.
func (tx *readTx) forwardConfig(config map[string]string, listen netip.Addr, network *Entity) (map[string]string, error) {
	if err := checkConfig(config); err != nil {
		return nil, err
	}
	known := []string{api.ForwardTargetKey}
	if tx.has(FeatureRoutedForwards) {
		known = append(known, api.ForwardRedundantRouteKey)
	}
	var out map[string]string
	for _, key := range slices.Sorted(maps.Keys(config)) {
		value := config[key]
		_, isBool := api.ParseBool(value)
		switch target, ok := parseForwardAddress(value); {
		case !slices.Contains(known, key) && !strings.HasPrefix(key, "user."):
			return nil, invalidForward("Invalid option %q", key).WithHint("a forward has the keys %s and user.*", strings.Join(known, ", "))
		case value == "":
			continue
		case key == api.ForwardRedundantRouteKey && !isBool:
			return nil, invalidForward("Invalid value %.80q for %s", value, key).WithHint("use true or false")
		case key != api.ForwardTargetKey:
		case !ok:
			return nil, invalidForward("Invalid default target address %.80q", value).
				WithHint("use the name of an instance, or an IP address")
		case target.Is4() != listen.Is4():
			return nil, invalidForward("Cannot mix IP versions in listen address and default target address")
		case !inSubnet(network, target):
			return nil, outsideSubnet(network, target, "Default target address is not within the network subnet")
		default:
			value = target.String()
		}
		collect.Put(&out, key, value)
	}
	return out, nil
}

// inSubnet reports whether an address is in a bridge's subnet, even if a pending change is rolled back.
func inSubnet(network *Entity, a netip.Addr) bool {
	return !slices.ContainsFunc(network.possibleStates(), func(e *Entity) bool { return !e.SubnetOf(a).Contains(a) })
}

func outsideSubnet(network *Entity, a netip.Addr, format string, args ...any) error {
	if subnet := network.SubnetOf(a); subnet.IsValid() {
		return invalidForward(format, args...).WithHint("use an address in %s", subnet)
	}
	return invalidForward(format, args...).WithHint("network %s has no subnet of this IP version", network.Name)
}

// keepsSharedTarget reports whether the stored forward has the default target of f, and a port with the same target. That results
// when one of the two follows a NIC to the other's address, and must not block later edits.
func (tx *readTx) keepsSharedTarget(f *Forward) bool {
	old, ok := forwardTable.get(tx.Txn, primary, f.key())
	target := f.Config[api.ForwardTargetKey]
	return ok && tx.has(FeatureFollowedTargets) && old.Config[api.ForwardTargetKey] == target &&
		slices.ContainsFunc(old.Ports, func(p api.NetworkForwardPort) bool { return p.TargetAddress == target })
}

// forwardPorts validates the port specifications of a forward, and returns them in canonical form. mayShare allows a port to have
// the default target.
func forwardPorts(f *Forward, listen netip.Addr, network *Entity, mayShare bool) ([]api.NetworkForwardPort, error) {
	var out []api.NetworkForwardPort
	taken := map[string]api.Ports{} // by protocol
	for n, p := range f.Ports {
		p.Protocol = strings.TrimSpace(p.Protocol)
		p.ListenPort = strings.TrimSpace(p.ListenPort)
		p.TargetPort = strings.TrimSpace(p.TargetPort)
		target, ok := parseForwardAddress(p.TargetAddress)
		switch {
		case p.Protocol != "tcp" && p.Protocol != "udp":
			return nil, invalidForward("Invalid port protocol in port specification %d, protocol must be one of: tcp, udp", n)
		case !ok:
			return nil, invalidForward("Invalid target address in port specification %d", n).
				WithHint("use the name of an instance, or an IP address")
		case target.String() == f.Config[api.ForwardTargetKey] && !mayShare:
			return nil, invalidForward("Target address is same as default target address in port specification %d", n).
				WithHint("the default target already receives all ports; unset %s to forward only some", api.ForwardTargetKey)
		case target.Is4() != listen.Is4():
			return nil, invalidForward("Cannot mix IP versions in listen address and port specification %d target address", n)
		case !inSubnet(network, target):
			return nil, outsideSubnet(network, target, "Target address is not within the network subnet in port specification %d", n)
		case p.ListenPort == "":
			return nil, invalidForward("Missing listen port in port specification %d", n)
		}
		from, err := api.ParsePorts(p.ListenPort)
		if err != nil {
			return nil, invalidForward("Invalid listen port in port specification %d: %v", n, err)
		}
		taken[p.Protocol] = append(taken[p.Protocol], from...)
		if port, found := taken[p.Protocol].Duplicate(); found {
			return nil, invalidForward("Duplicate listen port %d for protocol %q in port specification %d", port, p.Protocol, n).
				WithHint("choose another port, or remove the existing entry: incus network forward port remove")
		}
		if p.TargetPort != "" {
			to, err := api.ParsePorts(p.TargetPort)
			if err != nil {
				return nil, invalidForward("Invalid target port in port specification %d: %v", n, err)
			}
			if to.Count() != 1 && to.Count() != from.Count() {
				return nil, invalidForward("Mismatch of listen port(s) and target port(s) count in port specification %d", n).
					WithHint("give no target port, one, or as many as listen ports")
			}
		}
		p.TargetAddress = target.String()
		p.ListenPort = strings.ReplaceAll(p.ListenPort, " ", "")
		p.TargetPort = strings.ReplaceAll(p.TargetPort, " ", "")
		out = append(out, p)
	}
	return out, nil
}

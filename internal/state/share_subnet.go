package state

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

const (
	// MinSubnetShare is the percentage of a shared network's addresses that a restricted project may have, unless its ShareKey is
	// larger. A subnet is small, so DefaultShare would leave too few.
	MinSubnetShare = 50
	// maxBridgeLeases is dnsmasq's default limit, which applies to an ordinary bridge.
	maxBridgeLeases = 1000
	// addressesPerNIC is the most that a NIC with FilteringKey can occupy on an ordinary bridge: its reservation, and a lease
	// for another address.
	addressesPerNIC = 2
)

// checkSubnetShares rejects a command by which a restricted project takes more than its share of an overlay's addresses.
// Changes of the network are exempt, and so are incomplete endpoints, which have been counted since their creation.
func (a *allocator) checkSubnetShares(nics []*overlayNIC) error {
	tx := a.tx
	if !tx.has(featureTenantShares) || tx.restoresRows() {
		return nil
	}
	checked := map[string]bool{}
	for _, n := range nics {
		former, existed := instanceTable.get(tx.before, primary, n.instance.ID)
		isUnchanged := existed && former.Project == n.instance.Project && n.next.IPv4 == n.old.IPv4 && n.next.IPv6 == n.old.IPv6
		key := n.network.ID + separator + n.instance.Project
		if isUnchanged || n.old.Problem != "" || checked[key] || a.readdress[n.network.ID] {
			continue
		}
		checked[key] = true
		if p, ok := projectOf(tx.Txn, n.instance.Project); ok && p.restricted() && !tx.isDedicated(n.network, p) {
			if err := tx.checkSubnetShare(n.network, p); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkSubnetShare applies the share to the whole subnet, and to its DHCP ranges, which may be much smaller.
func (tx *readTx) checkSubnetShare(network *Entity, p *Project) error {
	had, hadIncomplete := projectAddresses(tx.before, network.ID, p.Name)
	has, hasIncomplete := projectAddresses(tx.Txn, network.ID, p.Name)
	percent := uint64(max(MinSubnetShare, p.sharePercent()))
	for _, f := range families {
		pool := poolOf(network, f)
		for _, ranges := range [][][2]netip.Addr{pool.dynamic, {pool.usable}} {
			size, before, after := uint64(0), hadIncomplete, hasIncomplete
			for _, r := range ranges {
				size += between(r[0], r[1]).size
				before += countInRange(r, had)
				after += countInRange(r, has)
			}
			if share := max(1, size*percent/100); size > 0 && after > share && after > before {
				return api.Errorf(api.ProjectLimit, "Project %q would exceed its share of %d %s addresses on network %q",
					p.Name, share, f.title(), network.Name).
					WithHint("delete unused instances, or let an administrator enlarge the subnet or raise the project's %s", ShareKey)
			}
		}
	}
	return nil
}

func countInRange(r [2]netip.Addr, addresses []netip.Addr) (n uint64) {
	for _, address := range addresses {
		if inRange(r, address) {
			n++
		}
	}
	return n
}

// projectAddresses returns the addresses that the instances of a project have or hold on an overlay, and the number of their
// endpoints that may still get one.
func projectAddresses(txn *memdb.Txn, networkID, project string) (all []netip.Addr, incomplete uint64) {
	for _, i := range instancesIn(txn, project) {
		for _, e := range endpointTable.list(txn, "instance", i.ID) {
			if e.NetworkID != networkID {
				continue
			}
			if e.Problem != "" && (e.IPv4 == "" || e.IPv6 == "") {
				incomplete++
			}
			for _, text := range append(strings.Fields(e.Reserved), e.IPv4, e.IPv6) {
				if address, err := netip.ParseAddr(text); err == nil {
					all = append(all, address)
				}
			}
		}
	}
	return all, incomplete
}

// checkLeaseShares rejects a command by which a project with FilteringKey takes more than its share of the DHCP range of an
// ordinary bridge. That key limits each NIC to one lease. The NICs of all members count together, although each member has its
// own leases, so that a share never stops a move or a takeover.
func (tx *transaction) checkLeaseShares() error {
	if !tx.has(featureTenantShares) || tx.restoresRows() {
		return nil
	}
	return tx.checkLeasesOf(tx.changedInstances()...)
}

// checkLeasesOf checks the shares on the bridges on which instances have gained NICs. A single instance may differ from its row.
func (tx *readTx) checkLeasesOf(instances ...*Instance) error {
	checked := map[string]bool{}
	for _, i := range instances {
		p, ok := projectOf(tx.Txn, i.Project)
		if !ok || !tx.filtersAddresses(p) {
			continue
		}
		for _, bridge := range tx.gainedBridges(i, attachedBridges) {
			key := bridge.ID + separator + p.Name
			if checked[key] || bridge.IsOverlay() {
				continue
			}
			checked[key] = true
			if err := tx.checkLeaseShare(bridge, p, i); err != nil {
				return err
			}
		}
	}
	return nil
}

func (tx *readTx) checkLeaseShare(bridge *Entity, p *Project, changed *Instance) error {
	var size uint64
	for _, r := range poolOf(bridge, ipv4).dynamic {
		size += between(r[0], r[1]).size
	}
	percent := uint64(max(MinSubnetShare, p.sharePercent()))
	if size == 0 || percent == 100 {
		return nil
	}
	used := countNICs(tx.Txn, changed, attachedBridges)[bridge.ID]
	for _, i := range instancesIn(tx.Txn, p.Name) {
		if i.ID != changed.ID {
			used += countNICs(tx.Txn, i, attachedBridges)[bridge.ID]
		}
	}
	share := max(1, min(size/addressesPerNIC, maxBridgeLeases)*percent/100)
	if uint64(used) <= share || tx.isDedicated(bridge, p) {
		return nil
	}
	return api.Errorf(api.ProjectLimit, "Project %q would exceed its share of %d NICs on network %q", p.Name, share, bridge.Name).
		WithHint("delete unused instances, or let an administrator give the project its own network or raise its %s", ShareKey)
}

// isDedicated reports whether a bridge or an overlay is named for one restricted project, is closed to the other restricted
// ones, and has no instances of other projects.
func (tx *readTx) isDedicated(network *Entity, p *Project) bool {
	mayJoin := func(other *Project) bool {
		return other.Name != p.Name && other.restricted() && other.allowsNetwork(network.Name, true) &&
			!(tx.has(featureForeignNetworks) && tx.isForeign(network, other))
	}
	if p.Config[restrictedNetworks] == "" || slices.ContainsFunc(projectTable.list(tx.Txn, primary), mayJoin) {
		return false
	}
	if network.IsOverlay() {
		isForeign := func(e *Endpoint) bool { return e.InstanceID != "" && tx.projectOfInstance(e.InstanceID) != p.Name }
		return !slices.ContainsFunc(endpointTable.list(tx.Txn, "network", network.ID), isForeign)
	}
	isForeign := func(i *Instance) bool {
		return i.Project != p.Name && countNICs(tx.Txn, i, attachedBridges)[network.ID] > 0
	}
	return !slices.ContainsFunc(instanceTable.list(tx.Txn, primary), isForeign)
}

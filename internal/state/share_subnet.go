package state

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// MinSubnetShare is the percentage of a shared overlay's addresses that a restricted project may have, unless its ShareKey is
// larger. A subnet is small, so DefaultShare would leave too few.
const MinSubnetShare = 50

// checkSubnetShares rejects a command by which a restricted project takes more than its share of an overlay's addresses.
// Changes of the network are exempt, and so are incomplete endpoints, which have been counted since their creation.
func (a *allocator) checkSubnetShares(nics []*overlayNIC) error {
	tx := a.tx
	if !tx.has(FeatureTenantShares) || tx.restoresRows() {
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
			for _, text := range append(strings.Fields(e.Held), e.IPv4, e.IPv6) {
				if address, err := netip.ParseAddr(text); err == nil {
					all = append(all, address)
				}
			}
		}
	}
	return all, incomplete
}

// isDedicated reports whether an overlay is named for one restricted project, is closed to the other restricted ones, and has
// no instances of other projects.
func (tx *readTx) isDedicated(network *Entity, p *Project) bool {
	mayJoin := func(other *Project) bool {
		return other.Name != p.Name && other.restricted() && other.allowsNetwork(network.Name, true)
	}
	isForeign := func(e *Endpoint) bool { return e.InstanceID != "" && tx.projectOfInstance(e.InstanceID) != p.Name }
	return p.Config[restrictedNetworks] != "" && !slices.ContainsFunc(projectTable.list(tx.Txn, primary), mayJoin) &&
		!slices.ContainsFunc(endpointTable.list(tx.Txn, "network", network.ID), isForeign)
}

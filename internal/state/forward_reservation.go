package state

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
	"incusd/internal/base/collect"
)

// When a NIC gives up the target address of a forward, the forward records the NIC's project. No NIC of another project can
// then take the address, and with it the published ports, until the address is no longer a target.

const (
	ipReserved     = "IP address %q is reserved for another project"
	ipReservedHint = "a network forward leads to it; choose another address, or let an administrator remove it from the forward"
)

// A bridgeAddress is an address that a NIC has on a managed bridge. member is empty on an overlay, which spans all members.
type bridgeAddress struct{ networkID, member, address string }

// A nicAddress is a bridgeAddress with its NIC.
type nicAddress struct {
	bridgeAddress
	device string
	is4    bool
}

// forwardsAt returns the forwards that may lead to the address.
func (tx *readTx) forwardsAt(at bridgeAddress) []*Forward {
	return collect.Filter(tx.forwardsOfNetwork(at.networkID), func(f *Forward) bool { return at.member == "" || f.AppliesTo(at.member) })
}

// isReservedForOther reports whether an address is reserved for another project than this one.
func (tx *readTx) isReservedForOther(at bridgeAddress, project string) bool {
	return slices.ContainsFunc(tx.forwardsAt(at), func(f *Forward) bool {
		return f.Reserved[at.address] != "" && f.Reserved[at.address] != project
	})
}

// bridgeAddresses returns the project of an instance, and its addresses other than the DHCP leases of ordinary bridges.
func bridgeAddresses(txn *memdb.Txn, id string) (project string, all []nicAddress) {
	i, ok := instanceTable.get(txn, primary, id)
	if !ok || i.Phase == InstanceDeleting {
		return "", nil
	}
	return i.Project, bridgeAddressesOf(txn, i)
}

func bridgeAddressesOf(txn *memdb.Txn, i *Instance) (all []nicAddress) {
	view := &View{txn: txn}
	devices, seen := expanded(txn, i).Devices, map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		network := bridgeOf(txn, i.Project, devices[name])
		if network == nil || seen[network.ID] {
			continue
		}
		seen[network.ID] = true
		for _, like := range []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
			for _, nic := range view.BridgedNICs(i, network, like) {
				if nic.Address.IsValid() {
					at := bridgeAddress{network.ID, keyIf(asOverlay(network) == nil, i.MemberID), nic.Address.String()}
					all = append(all, nicAddress{at, nic.Device, like.Is4()})
				}
			}
		}
	}
	return all
}

func includesAddress(all []nicAddress, at nicAddress) bool {
	return slices.ContainsFunc(all, func(other nicAddress) bool { return other.bridgeAddress == at.bridgeAddress })
}

// followReservations reserves the targets that the command's instances have given up. If strict is set, it rejects a NIC that
// takes a reserved address on an ordinary bridge; on an overlay, the allocator has done so.
func (tx *transaction) followReservations(strict bool) error {
	if !tx.has(featureTargetReservations) || forwardTable.size(tx.counts) == 0 {
		return nil
	}
	for _, id := range distinct(tx.parents) {
		formerProject, had := bridgeAddresses(tx.before, id)
		project, has := bridgeAddresses(tx.Txn, id)
		for _, at := range had {
			if includesAddress(has, at) {
				continue
			}
			if err := tx.followTarget(at, has); err != nil {
				return err
			}
			tx.reserve(at.bridgeAddress, formerProject)
			if at.member != "" && tx.has(FeatureLeasedTargets) { // DHCP keeps the address for that NIC
				former, _ := instanceTable.get(tx.before, primary, id)
				tx.recordLessee(at.bridgeAddress, canonicalMAC(former.HWAddr(at.device, expanded(tx.before, former).Devices[at.device])))
			}
		}
		for _, at := range has {
			if strict && at.member != "" && !includesAddress(had, at) && tx.isReservedForOther(at.bridgeAddress, project) {
				return api.Errorf(api.BadRequest, ipReserved, at.address).WithHint(ipReservedHint).WithCode(409)
			}
		}
	}
	return nil
}

// followTarget leads the forwards to an address that a NIC has given up to the NIC's new one, if has includes one. Only an overlay
// knows that no other container uses that address. On an ordinary bridge it may be leased, so an edit is rejected instead.
func (tx *transaction) followTarget(old nicAddress, has []nicAddress) error {
	next, forwards := tx.leftBehind(old, has)
	if old.member == "" {
		for _, f := range forwards {
			tx.retarget(f, old.address, next.address)
		}
		return nil
	}
	if len(forwards) > 0 && (tx.cmd.Kind == KindInstanceUpdate || tx.cmd.Kind == KindProfileUpdate) {
		return errReaddressedTarget(old)
	}
	return nil
}

// leftBehind returns the address in has that replaces old on the same NIC, and the forwards that lead to old. It returns no forwards
// if the NIC has no new address.
func (tx *readTx) leftBehind(old nicAddress, has []nicAddress) (next nicAddress, forwards []*Forward) {
	next, ok := collect.Find(has, func(at nicAddress) bool {
		at.address = old.address
		return at == old
	})
	if !ok || !tx.has(FeatureFollowedTargets) {
		return next, nil
	}
	target := netip.MustParseAddr(old.address)
	return next, collect.Filter(tx.forwardsAt(old.bridgeAddress), func(f *Forward) bool { return slices.Contains(f.Targets(), target) })
}

// errReaddressedTarget does not advise changing the target first, which would publish whichever container has leased the new address.
func errReaddressedTarget(old nicAddress) error {
	return api.Errorf(api.InUse, "The address %s of device %q is the target of a network forward", old.address, old.device).
		WithHint("remove the target with incus network forward edit, change the address, restart the container, " +
			"and add the port again with the container's name")
}

// CheckForwardTargets returns the error with which "instance.update" would reject a new address of a forward's target.
func (v *View) CheckForwardTargets(old, next *Instance) error {
	tx, has := v.read(), bridgeAddressesOf(v.txn, next)
	for _, at := range bridgeAddressesOf(v.txn, old) {
		if at.member == "" || includesAddress(has, at) {
			continue
		}
		if _, forwards := tx.leftBehind(at, has); len(forwards) > 0 {
			return errReaddressedTarget(at)
		}
	}
	return nil
}

func (tx *transaction) retarget(f *Forward, from, to string) {
	next := *f
	next.Config, next.Ports = maps.Clone(f.Config), slices.Clone(f.Ports)
	if next.Config[api.ForwardTargetKey] == from {
		next.Config[api.ForwardTargetKey] = to
	}
	for n := range next.Ports {
		if next.Ports[n].TargetAddress == from {
			next.Ports[n].TargetAddress = to
		}
	}
	tx.inheritTargets(&next)
	forwardTable.put(tx, &next)
	if network, ok := entityTable.get(tx.Txn, primary, f.NetworkID); ok {
		tx.emitForward(&next, network, "updated")
	}
}

func (tx *transaction) reserve(at bridgeAddress, project string) {
	address, _ := netip.ParseAddr(at.address)
	for _, f := range tx.forwardsAt(at) {
		if f.Reserved[at.address] != project && slices.Contains(f.Targets(), address) {
			next := *f
			next.Reserved = collect.Merge(f.Reserved, map[string]string{at.address: project})
			forwardTable.put(tx, &next)
		}
	}
}

// ForwardReserve is the body of "forward.reserve". With it, a member reports that a NIC of a project has leased a target from an
// ordinary bridge, which only that member can see.
type ForwardReserve struct {
	NetworkID string `json:"network_id"`
	MemberID  string `json:"member_id"`
	Address   string `json:"address"`
	Project   string `json:"project"`
	HWAddr    string `json:"hwaddr"`
}

func applyForwardReserve(tx *transaction, b *ForwardReserve) (any, error) {
	if _, ok := projectOf(tx.Txn, b.Project); !ok {
		return nil, api.Errorf(api.NotFound, "Project not found")
	}
	at := bridgeAddress{b.NetworkID, b.MemberID, b.Address}
	tx.reserve(at, b.Project)
	tx.recordLessee(at, b.HWAddr)
	return nil, nil
}

// recordLessee follows reserve.
func (tx *transaction) recordLessee(at bridgeAddress, mac string) {
	for _, f := range tx.forwardsAt(at) {
		if f.Reserved[at.address] != "" && f.Lessees[at.address] != mac {
			next := *f
			next.Lessees = collect.Merge(f.Lessees, map[string]string{at.address: mac})
			forwardTable.put(tx, &next)
		}
	}
}

// IsReserved reports whether a forward has the reservation already.
func (v *View) IsReserved(b ForwardReserve) bool {
	forwards := v.read().forwardsAt(bridgeAddress{b.NetworkID, b.MemberID, b.Address})
	return slices.ContainsFunc(forwards, func(f *Forward) bool {
		return f.Reserved[b.Address] == b.Project && f.Lessees[b.Address] == b.HWAddr
	})
}

// inheritTargets gives a new or changed forward what the stored ones know of its targets, and drops the lessees of other addresses.
func (tx *readTx) inheritTargets(f *Forward) {
	others, given := tx.forwardsAt(bridgeAddress{networkID: f.NetworkID, member: f.MemberID}), f.Lessees
	f.Reserved, f.Lessees = nil, nil
	for _, target := range f.Targets() {
		address := target.String()
		for _, other := range others {
			if project, ok := other.Reserved[address]; ok {
				collect.Put(&f.Reserved, address, project)
			}
			if mac, ok := other.Lessees[address]; ok {
				collect.Put(&f.Lessees, address, mac)
			}
		}
		if mac, ok := given[address]; ok {
			collect.Put(&f.Lessees, address, mac)
		}
	}
}

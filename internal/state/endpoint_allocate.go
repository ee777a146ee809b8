package state

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"incusd/api"
)

// These texts are the protocol's.
const (
	dnsNameInUse = "Instance DNS name %q already used on network"
	macInUse     = "MAC address %q already defined on another NIC"
	ipInUse      = "IP address %q already defined on another NIC"
)

// An allocator decides the endpoints of several instances at once. Values that cannot be chosen come first: names, MAC and
// static addresses, then the leases of running containers. Other NICs keep their address if they can, or get a free one.
type allocator struct {
	tx *transaction
	// readdress has the IDs of the networks whose addressing has changed.
	readdress map[string]bool
	pools     map[string]*addressPool // by network ID and family
	// reserved caches transaction.reservedTargets, by network ID.
	reserved map[string]map[netip.Addr]bool
	// instances holds the IDs of the instances whose stored endpoints are being replaced.
	instances map[string]bool
	claimed   map[string]*Endpoint // by claimKey
	// conflicts holds the reasons to reject the command.
	conflicts []*api.Error
	// vacated holds the networks on which an address was released, or taken from a host.
	vacated []*Entity
}

// An overlayNIC is a NIC whose endpoint is being decided.
type overlayNIC struct {
	instance *Instance
	device   map[string]string
	network  *Entity
	// old is zero if the NIC is new on the network.
	old, next Endpoint
	// named is true if the NIC gets the instance's DNS name.
	named bool
}

func newAllocator(tx *transaction, readdress map[string]bool) *allocator {
	return &allocator{
		tx: tx, readdress: readdress, pools: map[string]*addressPool{}, instances: map[string]bool{}, claimed: map[string]*Endpoint{},
		reserved: map[string]map[netip.Addr]bool{},
	}
}

// allocateNICs updates the endpoints of the instances with these IDs, which need not exist.
func (a *allocator) allocateNICs(ids []string) error {
	var nics []*overlayNIC
	for _, id := range ids {
		a.instances[id] = true
		if i, ok := instanceTable.get(a.tx.Txn, primary, id); ok && i.Phase != InstanceDeleting {
			nics = append(nics, a.nicsOf(i)...)
		}
	}
	// An incomplete endpoint must not take a value from its holder.
	nics = slices.Concat(
		slices.DeleteFunc(slices.Clone(nics), func(n *overlayNIC) bool { return n.old.Problem != "" }),
		slices.DeleteFunc(nics, func(n *overlayNIC) bool { return n.old.Problem == "" }),
	)
	for _, n := range nics {
		a.claimIdentity(n)
	}
	for _, step := range []func(*overlayNIC, family){a.claimStatic, a.claimLease, a.claimImported, a.keepAddress, a.pickAddress} {
		for _, n := range nics {
			for _, f := range families {
				if *f.address(&n.next) == "" {
					step(n, f)
				}
			}
		}
	}
	for _, n := range nics {
		a.checkForwarded(n)
		a.checkLinked(n)
	}
	if len(a.conflicts) > 0 {
		return joinConflicts(a.conflicts)
	}
	a.store(ids, nics)
	return a.checkSubnetShares(nics)
}

func (a *allocator) nicsOf(i *Instance) []*overlayNIC {
	var nics []*overlayNIC
	devices, named := expanded(a.tx.Txn, i).Devices, map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		network := asOverlay(bridgeOf(a.tx.Txn, i.Project, devices[name]))
		if network == nil {
			continue
		}
		n := &overlayNIC{instance: i, device: devices[name], network: network}
		n.next = Endpoint{NetworkID: network.ID, InstanceID: i.ID, Device: name, MemberID: i.MemberID}
		if old, ok := endpointTable.get(a.tx.Txn, primary, n.next.Key()); ok && old.NetworkID == network.ID {
			n.old = *old
		}
		n.named, named[network.ID] = !named[network.ID] && network.Config["dns.mode"] != "none", true
		nics = append(nics, n)
	}
	return nics
}

func (a *allocator) pool(n *overlayNIC, f family) *addressPool {
	key := n.network.ID + string(f)
	if a.pools[key] == nil {
		a.pools[key] = poolOf(n.network, f)
	}
	return a.pools[key]
}

// holder returns the endpoint that has a value on a network, or nil.
func (a *allocator) holder(n *overlayNIC, value string) *Endpoint {
	key := claimKey(n.network.ID, value)
	if e := a.claimed[key]; e != nil {
		return e
	}
	if e, ok := endpointTable.get(a.tx.Txn, "claim", key); ok && (!a.instances[e.InstanceID] || a.keepsReserved(e, n, value)) {
		return e
	}
	return nil
}

// keepsReserved reports whether an endpoint that is being replaced still reserves a former address against another instance's NIC.
func (a *allocator) keepsReserved(e *Endpoint, n *overlayNIC, value string) bool {
	i, ok := instanceTable.get(a.tx.Txn, primary, e.InstanceID)
	return ok && i.ID != n.instance.ID && !a.readdress[e.NetworkID] && slices.Contains(e.reservedIn(i), value)
}

func (a *allocator) take(n *overlayNIC, field *string, value string) {
	*field, a.claimed[claimKey(n.network.ID, value)] = value, &n.next
}

// claim gives a NIC a value that it cannot do without, or records the conflict. A host gives its IP address up.
// taken is the format of the error.
func (a *allocator) claim(n *overlayNIC, field *string, taken, value, hint string) {
	if value == "" {
		return
	}
	holder := a.holder(n, value)
	if holder == nil && a.isReserved(n, value) {
		a.reject(n, api.Errorf(api.BadRequest, ipReserved, value).WithHint(ipReservedHint))
		return
	}
	if holder != nil && holder.InstanceID == "" && holder.HWAddr != value {
		endpointTable.put(a.tx, withoutAddress(holder, value))
		a.vacate(n.network)
		holder = nil
	}
	if holder == nil {
		a.take(n, field, value)
		return
	}
	// As on any bridge, a copy may share values with its source until it is started.
	isCopy := a.tx.cmd.Kind == KindInstanceCreate && n.instance.Config["volatile.apply_template"] == "copy"
	if isCopy || a.tolerates(n) {
		n.next.Problem = TruncateReason(fmt.Sprintf(taken, value)) // without the holder, which its readers may not know
		return
	}
	if slices.Contains(strings.Fields(holder.Reserved), value) {
		hint = "that instance may use its former address until it is restarted"
	}
	a.reject(n, api.Errorf(api.BadRequest, taken+": %s conflicts with %s on %q",
		value, a.describe(&n.next), a.describe(holder), n.network.Name).WithHint("%s", hint))
}

// isReserved reports whether a forward keeps an address that is new to a NIC for another project.
func (a *allocator) isReserved(n *overlayNIC, value string) bool {
	isNew := !slices.Contains(n.old.claims(), claimKey(n.network.ID, value))
	return isNew && !a.tx.restoresRows() && a.tx.isReservedForOther(bridgeAddress{networkID: n.network.ID, address: value}, n.instance.Project)
}

func withoutAddress(e *Endpoint, address string) *Endpoint {
	next := *e
	for _, f := range families {
		if *f.address(&next) == address {
			*f.address(&next) = ""
		}
	}
	return &next
}

func (a *allocator) vacate(network *Entity) {
	if !slices.ContainsFunc(a.vacated, func(e *Entity) bool { return e.ID == network.ID }) {
		a.vacated = append(a.vacated, network)
	}
}

// tolerates reports whether a NIC's endpoint may stay incomplete. A rollback cannot be rejected, and later commands, such as
// a stop, must then still work.
func (a *allocator) tolerates(n *overlayNIC) bool { return a.tx.isRollback() || n.old.Problem != "" }

// reject rejects the command, or leaves the endpoint incomplete.
func (a *allocator) reject(n *overlayNIC, err *api.Error) {
	if a.tolerates(n) {
		n.next.Problem = TruncateReason(err.Message)
		return
	}
	a.conflicts = append(a.conflicts, err)
}

// describe names an endpoint, as far as the requestor may know it.
func (a *allocator) describe(e *Endpoint) string {
	i, ok := instanceTable.get(a.tx.Txn, primary, e.InstanceID)
	switch {
	case !ok:
		return "a cluster member"
	case !a.tx.mayDisclose(i.Project):
		return "an instance in another project"
	case i.Project != api.DefaultProject:
		return fmt.Sprintf("instance %q (%s) in project %q", i.Name, e.Device, i.Project)
	}
	return fmt.Sprintf("instance %q (%s)", i.Name, e.Device)
}

func (a *allocator) claimIdentity(n *overlayNIC) {
	if isolated, _ := api.ParseBool(n.device["security.port_isolation"]); isolated {
		a.reject(n, api.Errorf(api.BadRequest, "Overlay network %q does not support the security.port_isolation of %s",
			n.network.Name, a.describe(&n.next)).
			WithHint("it would not apply between members; unset it, or use a separate network"))
	}
	if n.named {
		a.claim(n, &n.next.Name, dnsNameInUse, strings.ToLower(n.instance.Name),
			"rename one of the instances, or set dns.mode=none on the network")
	}
	a.claim(n, &n.next.HWAddr, macInUse, canonicalMAC(n.instance.HWAddr(n.next.Device, n.device)),
		"change the NIC's hwaddr, or unset volatile.DEVICE.hwaddr to generate a new address")
}

func canonicalMAC(text string) string { return strings.ReplaceAll(strings.ToLower(text), "-", ":") }

// claimStatic claims an address that follows from the NIC's configuration. One that the network cannot assign prevents the
// start, but not the change of the subnet that has caused this.
func (a *allocator) claimStatic(n *overlayNIC, f family) {
	key, pool := string(f)+".address", a.pool(n, f)
	text := n.device[key]
	if a.tx.has(featureApplications) {
		text = WithoutPrefixLength(text)
	}
	if static, err := netip.ParseAddr(text); err == nil && pool.isAssignable(static) {
		a.claim(n, f.address(&n.next), ipInUse, static.String(), "choose another "+key+"; incus network list-leases shows those in use")
	} else if n.device[key] == "" {
		a.claim(n, f.address(&n.next), ipInUse, pool.autoconfigured(n.next.HWAddr), "change the NIC's hwaddr")
	}
}

// candidates returns those of the addresses that the pool can allocate to a NIC without a static one.
func (a *allocator) candidates(n *overlayNIC, f family, addresses ...string) []string {
	return slices.DeleteFunc(addresses, func(text string) bool {
		address, err := netip.ParseAddr(text)
		return err != nil || n.device[string(f)+".address"] != "" || !a.pool(n, f).isDynamic(address)
	})
}

// leases returns the addresses that a NIC has leased from a bridge that is being converted.
func (a *allocator) leases(n *overlayNIC, f family) []string {
	if n.old.NetworkID != "" {
		return nil
	}
	return a.candidates(n, f, slices.Concat(a.tx.leases[n.next.HWAddr], a.tx.leases[n.next.Name])...)
}

func (a *allocator) claimLease(n *overlayNIC, f family) {
	if leases := a.leases(n, f); len(leases) > 0 && n.instance.Running {
		a.claim(n, f.address(&n.next), ipInUse, leases[0], "stop one instance of each pair; it gets another address at its next start")
	}
}

func (a *allocator) keepAddress(n *overlayNIC, f family) {
	wanted := []string{*f.address(&n.old)}
	if a.readdress[n.network.ID] {
		wanted = append(wanted, *f.former(&n.old))
	}
	if a.tx.isRollback() {
		slices.Reverse(wanted)
	}
	for _, address := range append(a.candidates(n, f, wanted...), a.leases(n, f)...) {
		if a.holder(n, address) == nil {
			a.take(n, f.address(&n.next), address)
			return
		}
	}
}

func (a *allocator) pickAddress(n *overlayNIC, f family) {
	pool := a.pool(n, f)
	if n.device[string(f)+".address"] != "" || len(pool.dynamic) == 0 {
		return
	}
	if a.reserved[n.network.ID] == nil {
		a.reserved[n.network.ID] = a.tx.reservedTargets(n.network.ID)
	}
	unheld := func(address netip.Addr) bool { return a.holder(n, address.String()) == nil }
	address, ok := pool.pick(n.next.Key(), func(address netip.Addr) bool { return unheld(address) && !a.reserved[n.network.ID][address] })
	if ok {
		a.take(n, f.address(&n.next), address.String())
		return
	}
	err := api.Errorf(api.BadRequest, "No free %s address on network %q for %s", f.title(), n.network.Name, a.describe(&n.next)).
		WithHint("detach unused instances, since stopped ones keep their addresses, or enlarge %[1]s.address or %[1]s.dhcp.ranges", f)
	if _, onlyReserved := pool.pick(n.next.Key(), unheld); onlyReserved {
		err = err.WithHint("the unused ones are targets of network forwards; set one as the NIC's %[1]s.address, or enlarge the network's "+
			"%[1]s.address or %[1]s.dhcp.ranges", f)
	}
	a.reject(n, err)
}

// checkForwarded rejects a change of a network that would take from a NIC the address to which a forward leads.
func (a *allocator) checkForwarded(n *overlayNIC) {
	for _, f := range families {
		old, err := netip.ParseAddr(*f.address(&n.old))
		if err != nil || !a.readdress[n.network.ID] || a.tx.isRollback() || *f.address(&n.next) == *f.address(&n.old) {
			continue
		}
		for _, forward := range a.tx.forwardsOfNetwork(n.network.ID) {
			if slices.Contains(forward.Targets(), old) {
				a.conflicts = append(a.conflicts,
					api.Errorf(api.BadRequest, "The target %s of the forward %s would no longer belong to %s",
						old, forward.Listen, a.describe(&n.next)).
						WithHint("make it the NIC's %s.address first, or remove it from the forward", f))
			}
		}
	}
}

// maxReserved bounds Endpoint.Reserved.
const maxReserved = 8

// hold reserves the former addresses of a running container's NIC. A change of the network cannot wait for restarts.
func (a *allocator) hold(n *overlayNIC) {
	if !n.instance.Running {
		return
	}
	held := n.old.reservedIn(n.instance)
	if !a.readdress[n.network.ID] {
		held = append(held, n.old.IPv4, n.old.IPv6)
	}
	held = slices.DeleteFunc(held, func(address string) bool { return address == "" || a.claimed[claimKey(n.network.ID, address)] != nil })
	if len(held) > 0 {
		n.next.Reserved = strings.Join(held[max(0, len(held)-maxReserved):], " ")
		n.next.ReservedSince = n.instance.LastUsedAt
	}
}

// joinConflicts returns one error that lists the conflicts. Its reason is not api.Conflict, which tells clients to retry.
func joinConflicts(all []*api.Error) error {
	if len(all) == 1 {
		return all[0].WithCode(409)
	}
	const most = 10
	var lines, hints []string
	for _, err := range all[:min(len(all), most)] {
		lines = append(lines, " - "+err.Message)
		if !slices.Contains(hints, err.Hint) {
			hints = append(hints, err.Hint)
		}
	}
	if len(all) > most {
		lines = append(lines, fmt.Sprintf(" - and %d more", len(all)-most))
	}
	return api.Errorf(api.BadRequest, "Cannot allocate the addresses; found %d problems:\n%s", len(all), strings.Join(lines, "\n")).
		WithHint("%s", strings.Join(hints, "; ")).WithCode(409)
}

// store writes the endpoints that have changed, and drops the instances' other ones.
func (a *allocator) store(ids []string, nics []*overlayNIC) {
	kept := map[string]string{} // the network's ID by Key
	for _, n := range nics {
		kept[n.next.Key()] = n.network.ID
	}
	for _, id := range ids {
		for _, e := range endpointTable.list(a.tx.Txn, "instance", id) {
			if kept[e.Key()] == e.NetworkID {
				continue
			}
			endpointTable.drop(a.tx, e)
			if network, _ := entityTable.get(a.tx.Txn, primary, e.NetworkID); asOverlay(network) != nil {
				a.vacate(asOverlay(network))
			}
		}
	}
	for _, n := range nics {
		for _, f := range families {
			*f.former(&n.next) = *f.former(&n.old)
			if a.readdress[n.network.ID] {
				*f.former(&n.next) = *f.address(&n.old)
			}
		}
		a.hold(n)
		if next := n.next; next != n.old {
			endpointTable.put(a.tx, &next)
		}
	}
}

// allocateHosts gives each member of an overlay its own endpoint. An exhausted subnet must not prevent a join, so a member
// goes without an address until one is released.
func (tx *transaction) allocateHosts(network *Entity) {
	pools := map[family]*addressPool{ipv4: poolOf(network, ipv4), ipv6: poolOf(network, ipv6)}
	reserved := tx.reservedTargets(network.ID)
	free := func(address netip.Addr) bool {
		_, taken := endpointTable.get(tx.Txn, "claim", claimKey(network.ID, address.String()))
		return !taken && !reserved[address]
	}
	for _, member := range network.memberIDs() {
		sum := sha256.Sum256([]byte(hostKey(network.ID, member)))
		next := Endpoint{
			NetworkID: network.ID, MemberID: member,
			HWAddr: fmt.Sprintf("02:%02x:%02x:%02x:%02x:%02x", sum[0], sum[1], sum[2], sum[3], sum[4]),
		}
		old, exists := endpointTable.get(tx.Txn, primary, next.Key())
		if exists {
			next = *old
		}
		for _, f := range families {
			field := f.address(&next)
			if address, err := netip.ParseAddr(*field); err == nil && pools[f].isAssignable(address) {
				continue
			}
			*field = ""
			if address, ok := pools[f].pickHighest(free); ok {
				*field = address.String()
			}
		}
		if !exists || next != *old {
			endpointTable.put(tx, &next)
		}
	}
}

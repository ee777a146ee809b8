package network

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netlink"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/aclrule"
)

// ACLs is the desired state of the network ACLs on this host; see DESIGN.md. The Manager keeps its maps and slices, so the
// caller must not change them.
type ACLs struct {
	// Rules has the ACLs, and AddressSets the entries of the address sets, by name.
	Rules       map[string]ACL
	AddressSets map[string][]string
	// Internet has the addresses of the subject @internet.
	Internet []aclrule.Range
	// Networks has this host's managed bridges, by name.
	Networks map[string]ACLNetwork
	// MemberRules are the nftables rules that drop the forwarded packets of confined NICs for the members' hosts.
	MemberRules []string
}

// An ACL has the rules of both directions. Ingress is towards the container.
type ACL struct{ Ingress, Egress []api.NetworkACLRule }

// An ACLNetwork is a managed bridge.
type ACLNetwork struct {
	ID     string
	Config map[string]string
	// Filtered is true if the network, or one of its NICs on any member, has an ACL.
	Filtered bool
	// Confining is true if one of the NICs is confined.
	Confining bool
	// Policy applies to a plugged NIC that is not in NICs and has no policy of its own.
	Policy Policy
	// Hosts has the addresses of the members' own interfaces on an overlay.
	Hosts []netip.Addr
	// NICs has the NICs of this member and, on an overlay, those of all members.
	NICs map[NICKey]ACLNIC
}

// A NICKey identifies a NIC.
type NICKey struct{ Container, Device string }

// An ACLNIC is the desired state of a NIC, whether or not it is plugged. Its policy overrides that in the NIC's Settings.
type ACLNIC struct {
	Policy Policy
	// HWAddr and Addresses are set on an overlay, where the cluster allocates them.
	HWAddr    string
	Addresses []netip.Addr
}

// A Policy is the filter of one NIC. The zero value filters nothing.
type Policy struct {
	// ACLs has sorted names. If one cannot be resolved, the policy drops everything.
	ACLs []string
	// Ingress and Egress apply to the packets that no rule matches.
	Ingress, Egress Default
	// Fault, if set, says why the policy drops everything.
	Fault string `json:",omitempty"`
	// Project, if set, confines the NIC: it can open connections only to the NICs with the same Project, and to the outside.
	Project string `json:",omitempty"`
}

// A Default is the treatment of the packets of one direction that no rule matches.
type Default struct {
	Action string // aclrule.Allow, Drop or Reject
	Logged bool
}

// Filters reports whether the policy has ACLs to enforce.
func (p Policy) Filters() bool { return p.Ingress.Action != "" }

// aclState is the desired and the installed state of the ACLs. Its lock is taken after that of a container's NICs, and only
// that of the transactions is taken while it is held.
type aclState struct {
	sync.Mutex
	// plugging keeps Plug and Adjust, which share it, out of the time in which SetACLs reserves addresses and replaces desired. A NIC
	// would otherwise get its settings from the former state, and be filtered without an address. It is taken before all other locks.
	plugging sync.RWMutex
	// desired is nil until the first SetACLs. Until then, the rules of an earlier daemon stay as they are.
	desired *ACLs
	// nics has the plugged NICs of the kind bridged, by the name of the host end.
	nics map[string]NIC
	// installed is the last ruleset that the kernel has accepted; nil if its rules are unknown.
	installed *aclRuleset
	// strict has the filtered bridges whose rules may have been missing at some time. Their policies adopt no open TCP connection.
	strict []string
	// err is the result of the last installation.
	err error
	// disconnected has the host ends that are down because their rules could not be installed.
	disconnected map[string]bool
	// checked is the time of the last success of CheckACLs.
	checked time.Time
}

// SetACLs replaces the desired state, and applies it to the plugged NICs in one nftables transaction. If the rules cannot be
// installed, SetACLs disconnects the NICs whose rules are outdated, and fails; a later success connects them again. A call
// that changes nothing is cheap.
func (m *Manager) SetACLs(ctx context.Context, desired ACLs) error {
	a := &m.acls
	a.plugging.Lock()
	a.Lock()
	if a.desired == nil {
		m.loadNICs()
	}
	a.Unlock()
	m.reserveAddresses(&desired) // first, so that no running NIC is filtered without its address

	a.Lock()
	changed := a.desired == nil || !reflect.DeepEqual(*a.desired, desired)
	allocated := desired.allocatedSince(a.desired)
	a.desired = &desired
	a.plugging.Unlock()
	filtered := desired.filtered(a.nics)
	if changed || a.err != nil || a.isOutdated() || enableBridgeFilters(ctx, filtered) != nil {
		m.applyACLs(ctx)
	}
	err := a.err
	a.Unlock()

	m.dropInheritedFlows(allocated)
	m.aclLog.retain(desired.Rules)
	for name, n := range desired.Networks {
		if failed := m.markFiltered(Network{ID: n.ID, Name: name}, slices.Contains(filtered, name)); failed != nil {
			err = errors.Join(err, fmt.Errorf("configure the DHCP server of %s: %w", name, failed))
		}
	}
	return explain(err)
}

// isOutdated reports whether a NIC on a filtered bridge has changed since the last installation.
func (a *aclState) isOutdated() bool {
	return a.installed == nil || !reflect.DeepEqual(a.installed.ports, a.desired.ports(a.nics))
}

// filtered returns the sorted names of the bridges that have ACLs or confined NICs.
func (d *ACLs) filtered(nics map[string]NIC) []string {
	return d.bridgesWhere(nics, func(n ACLNetwork) bool { return n.Filtered || n.Confining }, Policy.hasRules)
}

// withACLs returns the sorted names of the bridges on which ACLs are enforced.
func (d *ACLs) withACLs(nics map[string]NIC) []string {
	return d.bridgesWhere(nics, func(n ACLNetwork) bool { return n.Filtered }, Policy.Filters)
}

// covers reports whether a NIC needs rules, given the result of withACLs. The neighbors of a confined NIC need none.
func (d *ACLs) covers(withACLs []string, n NIC) bool {
	return d.policyOf(n).hasRules() || slices.Contains(withACLs, n.Parent)
}

// bridgesWhere selects bridges by their desired state or by their plugged NICs, since that state lacks a NIC that is being hot-plugged.
func (d *ACLs) bridgesWhere(nics map[string]NIC, byNetwork func(ACLNetwork) bool, byPolicy func(Policy) bool) []string {
	names := map[string]bool{}
	for name, n := range d.Networks {
		if byNetwork(n) {
			names[name] = true
		}
	}
	for _, n := range nics {
		if byPolicy(d.policyOf(n)) {
			names[n.Parent] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}

func (d *ACLs) policyOf(n NIC) Policy {
	bridge := d.Networks[n.Parent]
	if known, ok := bridge.NICs[NICKey{n.Container, n.Device}]; ok {
		return known.Policy
	}
	if n.Settings.Policy.hasRules() {
		return n.Settings.Policy
	}
	return bridge.Policy
}

// applyACLs installs the desired state, and records the result in err. The caller holds the lock.
func (m *Manager) applyACLs(ctx context.Context) {
	a := &m.acls
	ctx = context.WithoutCancel(ctx) // a cancelled request must not disconnect NICs
	for hostName, n := range a.nics {
		if a.desired.checkFilterable(a.nics, hostName) != nil {
			m.disconnect(n.Container, hostName)
		}
	}
	a.err = m.installACLs(ctx)
	if a.err != nil {
		m.disconnectOutdated()
		return
	}
	for hostName := range a.disconnected {
		if a.desired.checkFilterable(a.nics, hostName) != nil {
			continue
		}
		n, ok := a.nics[hostName]
		if ok && !n.Settings.Unplugged {
			if err := changeLink(hostName, netlink.LinkSetUp); err != nil {
				a.err = errors.Join(a.err, fmt.Errorf("connect %s: %w", hostName, err))
				continue
			}
		}
		delete(a.disconnected, hostName)
	}
}

// installACLs applies the difference to the installed rules or, if that is unknown or fails, replaces them all. A replacement
// ends the connections that the rules forbid.
func (m *Manager) installACLs(ctx context.Context) error {
	a := &m.acls
	filtered := a.desired.filtered(a.nics)
	a.strict = collect.Filter(a.strict, func(name string) bool { return slices.Contains(filtered, name) })
	next := renderACLs(m.aclTable(), a.desired, a.nics, a.strict...)
	if len(next.bridges) == 0 && !m.hasACLTable() {
		a.installed = next
		return nil
	}
	if Firewall() == "none" {
		return errNoFirewall()
	}
	m.aclLog.start()
	if err := enableBridgeFilters(ctx, next.bridges); err != nil {
		a.installed = nil // traffic between neighbors bypasses the rules
		return err
	}
	if a.installed == nil || a.err != nil || len(next.bridges) == 0 || m.runScript(ctx, next.scriptFrom(a.installed)) != nil {
		maps.DeleteFunc(a.nics, func(hostName string, _ NIC) bool { return isGone(hostName) })
		a.strict = filtered // a flush may be the reason for the replacement
		next = renderACLs(m.aclTable(), a.desired, a.nics, a.strict...)
		if err := m.runScript(ctx, next.scriptFrom(nil)); err != nil {
			return fmt.Errorf("install the rules of network ACLs: %w", err)
		}
		if err := next.dropForbiddenFlows(); err != nil {
			m.cfg.Log.Warn("cannot end all connections that network ACLs forbid", "err", err)
		}
	}
	a.installed = next
	m.aclLog.setPorts(next.ports)
	return nil
}

// hasACLTable reports whether the kernel has rules for ACLs. It runs no program, since most hosts have none.
func (m *Manager) hasACLTable() bool {
	if installed := m.acls.installed; installed != nil {
		return len(installed.bridges) > 0
	}
	counts, _ := retryDump(countRules) // a process that cannot list rules has not installed any
	return counts[chainID{"inet " + m.aclTable(), "input"}] > 0
}

// disconnectOutdated takes down the host ends of the NICs that lack their current rules. That needs no nft.
func (m *Manager) disconnectOutdated() {
	a := &m.acls
	for hostName, p := range a.desired.ports(a.nics).plugged {
		if a.installed == nil || !a.installed.enforces(a.desired, p) {
			m.disconnect(p.container, hostName)
		}
	}
}

func (m *Manager) disconnect(container, hostName string) {
	if err := changeLink(hostName, netlink.LinkSetDown); err != nil {
		m.cfg.Log.Error("cannot disconnect a NIC whose ACLs are not enforced", "interface", hostName, "err", err)
	} else if !m.acls.disconnected[hostName] {
		m.cfg.Log.Warn("disconnected a NIC whose ACLs cannot be enforced", "id", container, "interface", hostName)
	}
	m.acls.disconnected[hostName] = true
}

// changeLink calls change for an interface, if it exists.
func changeLink(name string, change func(netlink.Link) error) error {
	link, err := find(name)
	if err != nil || link == nil {
		return err
	}
	return change(link)
}

func isGone(name string) bool {
	link, err := find(name)
	return err == nil && link == nil
}

// restoreACLs installs the rules again if another program has deleted or added some, or has loaded an outdated copy.
func (m *Manager) restoreACLs(ctx context.Context) error {
	a := &m.acls
	a.Lock()
	installed := a.installed
	a.Unlock()
	if installed == nil {
		return nil
	}
	same := func(found, desired int) bool { return found == desired }
	// Listing the rules of many NICs is slow, and must not delay a change.
	damaged, err := damagedChains(installed.chains, same)
	if err != nil || len(damaged) == 0 {
		return err
	}
	a.Lock()
	defer a.Unlock()
	if a.installed == nil {
		return nil // SetACLs is retried, and replaces all rules
	}
	if damaged, err = damagedChains(a.installed.chains, same); err != nil || len(damaged) == 0 {
		return err // a concurrent change had removed them
	}
	m.cfg.Log.Warn("another program changed the rules of network ACLs; restoring them", "chains", len(damaged))
	a.installed = nil
	m.applyACLs(ctx)
	return a.err
}

// aclCheckValidity is how long a success of CheckACLs is reused, because it runs a program.
const aclCheckValidity = 5 * time.Second

// CheckACLs reports why this host could not filter another NIC. It may load br_netfilter.
func (m *Manager) CheckACLs(ctx context.Context) error {
	a := &m.acls
	a.Lock()
	defer a.Unlock()
	switch {
	case a.err != nil:
		return a.err
	case Firewall() == "none":
		return errNoFirewall()
	case time.Since(a.checked) < aclCheckValidity:
		return nil
	}
	if err := loadBridgeNetfilter(ctx); err != nil {
		return err
	}
	logged := Default{Action: "reject", Logged: true}
	sample := NIC{HWAddr: "02:00:00:00:00:01", Parent: "lo", Settings: Settings{Policy: Policy{Ingress: logged, Egress: logged}}}
	script := renderACLs(m.aclTable()+"_check", &ACLs{}, map[string]NIC{"lo": sample}).scriptFrom(nil)
	if _, err := nft(ctx, script, "--check"); err != nil {
		return fmt.Errorf("check the rules of network ACLs: %w", err)
	}
	a.checked = time.Now()
	return nil
}

// ACLProblems returns why the rules are not installed, or nil, and the faults for which a policy drops everything.
func (m *Manager) ACLProblems() (unresolved []string, err error) {
	a := &m.acls
	a.Lock()
	defer a.Unlock()
	if a.installed != nil {
		unresolved = slices.Sorted(maps.Keys(a.installed.unresolved))
	}
	return unresolved, a.err
}

// FilteredBridges returns the sorted names of the bridges that have ACLs or confined NICs.
func (m *Manager) FilteredBridges() []string {
	a := &m.acls
	a.Lock()
	defer a.Unlock()
	if a.desired == nil {
		return nil
	}
	return a.desired.filtered(a.nics)
}

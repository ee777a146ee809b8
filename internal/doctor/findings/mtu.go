package findings

import (
	"fmt"
	"slices"

	"incusd/api"
	"incusd/internal/shared/pathmtu"
)

// findNarrowLinks finds the links that drop large packets. Both of their members run and have answered, so the other checks
// must not take the timeouts on such a link for a hung daemon or a firewall.
func (d *diagnosis) findNarrowLinks() {
	d.narrow = make(map[link]int)
	for _, m := range d.reported() {
		for _, p := range m.Report.Peers {
			if p.DroppedMTU == 0 || d.isNarrow(m.Name, p.Name) {
				continue
			}
			d.narrow[link{m.Name, p.Name}] = p.DroppedMTU
			for _, l := range []link{{m.Name, p.Name}, {p.Name, m.Name}} {
				if probe, tried := d.probes[l]; tried && isTimeoutProblem(probe.Problem) {
					d.probes[l] = api.PeerReach{Name: l.to, Reached: true}
				}
			}
		}
	}
}

// droppedMTU returns the size of the packets that are lost between two members, in either direction; 0 if none are.
func (d *diagnosis) droppedMTU(a, b string) int {
	return max(d.narrow[link{a, b}], d.narrow[link{b, a}])
}

func (d *diagnosis) isNarrow(a, b string) bool { return d.droppedMTU(a, b) > 0 }

// narrowPeers returns the members whose link with the named one drops large packets.
func (d *diagnosis) narrowPeers(name string) []string {
	return slices.DeleteFunc(names(d.Members), func(other string) bool { return !d.isNarrow(name, other) })
}

// largePackets reports the links that drop large packets. It begins with the member that has the most, whose own connection to
// the network is probably the cause.
func (d *diagnosis) largePackets() {
	if len(d.narrow) == 0 {
		return
	}
	suspects := names(d.Members)
	slices.SortStableFunc(suspects, func(a, b string) int { return len(d.narrowPeers(b)) - len(d.narrowPeers(a)) })
	for i, name := range suspects {
		peers := slices.DeleteFunc(d.narrowPeers(name), func(other string) bool { return slices.Contains(suspects[:i], other) })
		if len(peers) == 0 {
			continue
		}
		peer, _ := d.member(peers[0])
		host, _ := splitAddress(peer.Address)
		mtu := d.droppedMTU(name, peer.Name)
		remedy := pathmtu.Remedy(host, mtu)
		if m, _ := d.member(name); mtu == m.mesh().MTU || mtu == peer.mesh().MTU { // the connection was over the mesh
			remedy = fmt.Sprintf("let the network carry the mesh's UDP packets of %d bytes, or their fragments; "+
				"or lower the MTU of the interface with the cluster address, which the mesh follows", mtu+meshOverhead)
		}
		d.add(api.SeverityError, LinkMTU, append([]string{name}, peers...),
			fmt.Sprintf("The network between %s and %s drops large packets: connections work with small packets, "+
				"and stall with the MTU of %d bytes", name, list(peers), mtu),
			fmt.Sprintf("on %s, %s", name, remedy))
	}
}

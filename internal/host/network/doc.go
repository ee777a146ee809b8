// Package network implements managed networks and container NICs on this host.
//
// Each network type has a driver and a row in the table in driver.go. The type bridge creates a Linux bridge through
// netlink, in the network namespace of the process. nft provides NAT, and one dnsmasq per bridge provides DHCP and DNS. If
// either tool is missing, the bridge works without it and a warning is logged. Bridges outlive the daemon; Start
// recreates them after a reboot. The types physical, macvlan and sriov use an existing interface.
//
// With bridge.mode=overlay, a VXLAN interface without learning connects the bridge to those of the other members. The
// caller supplies the members and the endpoints; see SetOverlay. The data path needs no daemon: it consists of kernel state
// and dnsmasq, which Detach leaves running.
//
// The package never removes an interface that it did not create, and changes one only as a network's configuration
// requires, for example to add it to a bridge. The alias of each managed bridge is a mark that names the cluster and the
// network. The mark is saved to disk before the bridge is created. Members of one cluster that share a network namespace
// share the bridge.
//
// Plug creates the host side of a container's NIC, and Unplug removes it. Each resource is recorded on disk before it is
// created, so that it is found after a crash. Rules and limits are per interface, and DHCP hosts are files that dnsmasq
// reloads: the cost of one container does not depend on the number of others.
//
// SetACLs enforces network ACLs; DESIGN.md describes their rules.
//
// WatchFirewall restores the nftables rules of bridges and NICs when another program deletes them.
//
// The package knows nothing of the replicated state or of authorization.
package network

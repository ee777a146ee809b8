// Package network makes a managed network on this machine: a bridge, or the use of an existing interface.
//
// Bridges are made through netlink, in the network namespace of the process. They stay when the daemon ends. After a
// restart of the machine, Start makes them again. nft does NAT, and dnsmasq gives addresses and answers DNS, with one
// process for each bridge. If one of these tools is missing, the bridge works without it, and the log says so. Without
// nft, Firewall returns "none".
//
// What always holds: if this daemon has not made an interface, it does not remove it, and changes it only as a network
// asks, for example to make it a port of a bridge. Our bridges have a mark, which is their alias and names the cluster
// and the network. The mark is noted on disk before the bridge is made. Members of one cluster that share a network
// namespace share the bridge.
//
// The types physical, macvlan and sriov make no bridge. They say which interface instances would use. There was no
// machine with SR-IOV to test the checks of that type.
//
// Plug makes what a network interface of a container needs on this machine, and Unplug removes it. Everything is noted on
// disk before it is made, so that it is found after a crash. Rules and limits belong to one interface each, and hosts are
// files that dnsmasq reads again: what one container costs does not depend on how many others there are.
//
// WatchFirewall restores the nftables rules of bridges and NICs when another program deletes them.
//
// The package knows nothing of clusters, except for the ID in the mark, and nothing of who asks.
package network

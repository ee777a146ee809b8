package runtime

import (
	"errors"
	"fmt"
	"net"

	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/host/network"
)

// Addresses returns the interfaces of a running container, with only their addresses and the type "loopback". It asks the kernel
// without entering the container, which is much cheaper than Usage. It fails for a container that is stopped or frozen, or has
// never had a NIC.
func (r *Runtime) Addresses(name string) (map[string]api.InstanceStateNetwork, error) {
	live, err := r.live(name)
	if err != nil {
		return nil, err
	}
	if live.sharesNetwork { // the host's namespace may have an ID too, and its addresses are not the container's
		return map[string]api.InstanceStateNetwork{}, nil
	}
	cache, err := r.addressCache()
	if err != nil {
		return nil, err
	}
	all, err := cache.interfacesOf(live)
	if live.init.Exited() { // the PID and the ID may have been reused
		return nil, ErrNotRunning
	}
	return all, err
}

// A routeSocket queries other network namespaces by the IDs that they have in this one.
type routeSocket map[int]*nl.SocketHandle

func openRouteSocket() (routeSocket, error) {
	socket, err := nl.GetNetlinkSocketAt(netns.None(), netns.None(), unix.NETLINK_ROUTE)
	if err != nil {
		return nil, err
	}
	// Without this option the kernel ignores the ID, and returns the host's addresses.
	if err := unix.SetsockoptInt(socket.GetFd(), unix.SOL_NETLINK, unix.NETLINK_GET_STRICT_CHK, 1); err != nil {
		socket.Close()
		return nil, err
	}
	return routeSocket{unix.NETLINK_ROUTE: {Socket: socket}}, nil
}

// A routeReply is the header of a message, and its attributes by type.
type routeReply struct {
	header     []byte
	attributes map[uint16][]byte
}

// query sends a request, and returns the replies with their attributes up to IFLA_IFNAME.
func (s routeSocket) query(kind, flags int, header nl.NetlinkRequestData, attributes map[int]uint32) ([]routeReply, error) {
	request := &nl.NetlinkRequest{NlMsghdr: unix.NlMsghdr{Type: uint16(kind), Flags: uint16(unix.NLM_F_REQUEST | flags)}, Sockets: s}
	request.AddData(header)
	for attribute, value := range attributes {
		request.AddData(nl.NewRtAttr(attribute, nl.Uint32Attr(value)))
	}
	messages, err := request.Execute(unix.NETLINK_ROUTE, 0)
	if err != nil {
		return nil, err
	}
	size := len(header.Serialize())
	replies := make([]routeReply, len(messages))
	for n, message := range messages {
		if len(message) < size {
			return nil, errors.New("the kernel's reply is truncated")
		}
		replies[n] = routeReply{message[:size], map[uint16][]byte{}}
		found, err := nl.ParseRouteAttr(message[size:])
		if err != nil {
			return nil, err
		}
		for _, a := range found {
			if a.Attr.Type <= unix.IFLA_IFNAME {
				replies[n].attributes[a.Attr.Type] = a.Value
			}
		}
	}
	return replies, nil
}

// namespaceOf returns the ID of a process's network namespace. The kernel assigns one when an interface moves there.
func (s routeSocket) namespaceOf(pid int) (uint32, error) {
	replies, err := s.query(unix.RTM_GETNSID, 0, nl.NewRtGenMsg(), map[int]uint32{unix.NETNSA_PID: uint32(pid)})
	if err != nil {
		return 0, err
	}
	if len(replies) == 1 && len(replies[0].attributes[unix.NETNSA_NSID]) == 4 {
		if id := nl.NativeEndian().Uint32(replies[0].attributes[unix.NETNSA_NSID]); int32(id) != unix.NETNSA_NSID_NOT_ASSIGNED {
			return id, nil
		}
	}
	return 0, fmt.Errorf("the network namespace of process %d has no ID", pid)
}

// interfaces returns the interfaces in a namespace, with their addresses.
func (s routeSocket) interfaces(id uint32) (interfaceStates, error) {
	links, err := s.links(id)
	if err != nil {
		return nil, err
	}
	addresses, err := s.addresses(id)
	if err != nil {
		return nil, err
	}
	all := interfaceStates{}
	for _, link := range links {
		header := nl.DeserializeIfInfomsg(link.header)
		shown := api.InstanceStateNetwork{Addresses: addresses[uint32(header.Index)]}
		if header.Flags&unix.IFF_LOOPBACK != 0 {
			shown.Type = "loopback"
		}
		all[unix.ByteSliceToString(link.attributes[unix.IFLA_IFNAME])] = shown
		delete(addresses, uint32(header.Index))
	}
	if len(addresses) > 0 { // the kernel silently ends a dump at a link whose message exceeds its buffer
		return nil, errors.New("the kernel has not listed the link of an address")
	}
	return all, nil
}

// links returns the links in a namespace. With an IFLA_EXT_MASK to omit the statistics, the kernel would visit each of the
// host's interfaces to size its reply.
func (s routeSocket) links(id uint32) ([]routeReply, error) {
	return s.query(unix.RTM_GETLINK, unix.NLM_F_DUMP, nl.NewIfInfomsg(unix.AF_UNSPEC), map[int]uint32{unix.IFLA_TARGET_NETNSID: id})
}

// addresses returns the IP addresses in a namespace, by the index of their interface.
func (s routeSocket) addresses(id uint32) (map[uint32][]api.InstanceStateAddress, error) {
	replies, err := s.query(unix.RTM_GETADDR, unix.NLM_F_DUMP, nl.NewIfAddrmsg(unix.AF_UNSPEC), map[int]uint32{unix.IFA_TARGET_NETNSID: id})
	all := map[uint32][]api.InstanceStateAddress{}
	for _, reply := range replies {
		header := nl.DeserializeIfAddrmsg(reply.header)
		ip, hasPeer := reply.attributes[unix.IFA_LOCAL]
		if !hasPeer {
			ip = reply.attributes[unix.IFA_ADDRESS]
		}
		if header.Family == unix.AF_INET || header.Family == unix.AF_INET6 {
			address := network.AddressState(&net.IPNet{IP: ip, Mask: net.CIDRMask(int(header.Prefixlen), 8*len(ip))})
			all[header.Index] = append(all[header.Index], api.InstanceStateAddress(address))
		}
	}
	return all, err
}

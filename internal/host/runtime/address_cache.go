package runtime

import (
	"encoding/binary"
	"errors"
	"maps"
	"sync"

	"golang.org/x/sys/unix"

	"incusd/api"
)

const (
	// eventBuffer is the kernel memory for unread events. It holds a few thousand; an overflow empties the cache.
	eventBuffer = 4 << 20
	// maxEventsPerCall limits the time that a container can cause by changing its interfaces without a pause.
	maxEventsPerCall = 10_000
)

// interfaceStates are the interfaces of a network namespace, by name.
type interfaceStates = map[string]api.InstanceStateNetwork

// An addressCache keeps the interfaces of each network namespace until the kernel reports a change there. The kernel queues the
// event during the change, and each call first reads the queue, so nothing has to run between two calls. The kernel reports a SLAAC
// address only after its duplicate address detection, which is also when the address begins to work.
type addressCache struct {
	mu     sync.Mutex
	routes routeSocket
	// events is the socket that receives the changes of links and addresses in all namespaces that have an ID.
	events int
	byID   map[uint32]cachedInterfaces
	// hasOverflowed is set until the queue is empty again. The kernel drops events for that long, and reports only the first loss.
	hasOverflowed bool
}

// cachedInterfaces names its container, because the kernel reuses the IDs of namespaces.
type cachedInterfaces struct {
	container  *liveContainer
	interfaces interfaceStates
}

func openAddressCache() (*addressCache, error) {
	events, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, err
	}
	_ = unix.SetsockoptInt(events, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, eventBuffer) // the default size only overflows sooner
	c := &addressCache{events: events, byID: map[uint32]cachedInterfaces{}}
	err = errors.Join(
		unix.SetsockoptInt(events, unix.SOL_NETLINK, unix.NETLINK_LISTEN_ALL_NSID, 1),
		unix.Bind(events, &unix.SockaddrNetlink{Groups: unix.RTMGRP_LINK | unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR}))
	if err == nil {
		c.routes, err = openRouteSocket()
	}
	if err != nil {
		return nil, errors.Join(err, unix.Close(events))
	}
	return c, nil
}

// interfacesOf returns the interfaces of a container. The caller must not change their lists of addresses.
func (c *addressCache) interfacesOf(container *liveContainer) (interfaceStates, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	id, err := c.routes.namespaceOf(container.init.pid)
	if err != nil {
		return nil, err
	}
	c.dropChanged()
	if c.byID[id].container != container {
		interfaces, err := c.routes.interfaces(id)
		if err != nil {
			return nil, err
		}
		c.byID[id] = cachedInterfaces{container, interfaces}
	}
	return maps.Clone(c.byID[id].interfaces), nil
}

// dropChanged reads the queued events, and drops the entries of their namespaces.
func (c *addressCache) dropChanged() {
	var payload [1]byte // only the control message with the ID matters
	control := make([]byte, unix.CmsgSpace(4))
	for range maxEventsPerCall {
		_, size, _, _, err := unix.Recvmsg(c.events, payload[:], control, 0)
		switch {
		case errors.Is(err, unix.EAGAIN):
			if c.hasOverflowed {
				clear(c.byID)
			}
			c.hasOverflowed = false
			return
		case err != nil:
			c.hasOverflowed = true
		case size >= unix.CmsgLen(4): // an event of the host may have no ID
			delete(c.byID, binary.NativeEndian.Uint32(control[unix.CmsgLen(0):]))
		}
	}
	clear(c.byID)
}

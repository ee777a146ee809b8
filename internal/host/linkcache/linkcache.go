// Package linkcache lists the network interfaces for periodic checks. Each NIC of a container has an interface on the host,
// and a dump of them is expensive, so the list is read again only after the kernel has announced a change.
package linkcache

import (
	"slices"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

var cache struct {
	sync.Mutex
	links []netlink.Link
	// changes was opened before links was read. It is nil if nothing is cached.
	changes *subscription
}

// List is netlink.LinkList for the network namespace of the calling thread. The caller must not modify the links.
//
// The index, type, name, MTU, master, veth peer and net.FlagUp are current. Other attributes may be outdated, because the
// kernel announces neither counters nor every change of an interface that is down.
func List() ([]netlink.Link, error) {
	cache.Lock()
	defer cache.Unlock()
	if cache.changes != nil {
		if cache.changes.isQuiet() {
			return slices.Clone(cache.links), nil
		}
		cache.changes.close()
		cache.links, cache.changes = nil, nil
	}
	changes, err := subscribe()
	if err != nil {
		return netlink.LinkList() // correct, and only slower
	}
	links, err := netlink.LinkList()
	if err != nil {
		changes.close()
		return links, err
	}
	cache.links, cache.changes = links, changes
	return slices.Clone(links), nil
}

// A subscription receives the announcements of the interfaces of one network namespace. They are never read.
type subscription struct {
	socket int
	// namespace is an inode number. The socket keeps the namespace alive, so no other one gets that number.
	namespace uint64
}

func subscribe() (*subscription, error) {
	namespace, err := currentNamespace()
	if err != nil {
		return nil, err
	}
	socket, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, err
	}
	s := &subscription{socket: socket, namespace: namespace}
	if err := unix.Bind(socket, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: unix.RTMGRP_LINK}); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// isQuiet reports whether no interface of the calling thread's namespace has changed since subscribe. For a lost
// announcement, poll reports an error condition on the socket, which counts as a change.
func (s *subscription) isQuiet() bool {
	if namespace, err := currentNamespace(); err != nil || namespace != s.namespace {
		return false
	}
	ready, err := unix.Poll([]unix.PollFd{{Fd: int32(s.socket), Events: unix.POLLIN}}, 0)
	return err == nil && ready == 0
}

func (s *subscription) close() { _ = unix.Close(s.socket) }

func currentNamespace() (uint64, error) {
	var stat unix.Stat_t
	err := unix.Stat("/proc/thread-self/ns/net", &stat)
	return stat.Ino, err
}

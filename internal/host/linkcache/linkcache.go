// Package linkcache lists the network interfaces for periodic checks. Each NIC of a container has an interface on the host,
// and a dump of them is expensive, so the list is read again only after the kernel has announced a change.
package linkcache

import (
	"slices"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// A Cache serves one network namespace. The zero value is ready, and a nil Cache reads the list each time. It is safe for
// concurrent use.
type Cache struct {
	mu    sync.Mutex
	links []netlink.Link
	// changes was opened before links was read. It is nil if nothing is cached.
	changes *subscription
}

// List is netlink.LinkList. The caller must not modify the links.
//
// The index, type, name, MTU, master and net.FlagUp of each are current. Other attributes may be outdated, because the
// kernel announces neither counters nor every change of an interface that is down.
func (c *Cache) List() ([]netlink.Link, error) {
	if c == nil {
		return netlink.LinkList()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.changes != nil && c.changes.isQuiet() {
		return slices.Clone(c.links), nil
	}
	c.drop()
	changes, err := subscribe()
	if err != nil {
		return netlink.LinkList() // correct, and only slower
	}
	links, err := netlink.LinkList()
	if err != nil {
		changes.close()
		return links, err
	}
	c.links, c.changes = links, changes
	return slices.Clone(links), nil
}

// Reset drops the list and closes the Cache's socket, until the next List.
func (c *Cache) Reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.drop()
}

func (c *Cache) drop() {
	if c.changes != nil {
		c.changes.close()
	}
	c.links, c.changes = nil, nil
}

// A subscription receives the kernel's announcements of changed interfaces. They are never read.
type subscription struct{ socket int }

func subscribe() (*subscription, error) {
	socket, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, err
	}
	s := &subscription{socket}
	if err := unix.Bind(socket, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: unix.RTMGRP_LINK}); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// isQuiet reports whether no interface has changed since subscribe. For a lost announcement, poll reports an error
// condition on the socket, which counts as a change.
func (s *subscription) isQuiet() bool {
	ready, err := unix.Poll([]unix.PollFd{{Fd: int32(s.socket), Events: unix.POLLIN}}, 0)
	return err == nil && ready == 0
}

func (s *subscription) close() { _ = unix.Close(s.socket) }

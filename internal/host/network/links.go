package network

import (
	"errors"

	"github.com/vishvananda/netlink"
)

// dumpAttempts limits the attempts at an interrupted netlink dump.
const dumpAttempts = 5

// retryDump returns the result of a netlink dump. If interfaces or addresses change during the dump, the kernel marks
// it as inconsistent, and retryDump repeats it. If no attempt is consistent, it returns the last result.
func retryDump[T any](list func() (T, error)) (T, error) {
	for try := 1; ; try++ {
		all, err := list()
		if !errors.Is(err, netlink.ErrDumpInterrupted) {
			return all, err
		}
		if try == dumpAttempts {
			return all, nil
		}
	}
}

// addressesOf returns the addresses of an interface, or of all interfaces if link is nil.
func addressesOf(link netlink.Link) ([]netlink.Addr, error) {
	return retryDump(func() ([]netlink.Addr, error) { return netlink.AddrList(link, netlink.FAMILY_ALL) })
}

// linkByName returns the interface of that name. It fails with netlink.LinkNotFoundError if there is none.
func linkByName(name string) (netlink.Link, error) {
	return retryDump(func() (netlink.Link, error) { return netlink.LinkByName(name) })
}

// find returns the interface of that name, or nil if there is none.
func find(name string) (netlink.Link, error) {
	link, err := linkByName(name)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil, nil
	}
	return link, err
}

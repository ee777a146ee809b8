package runtime

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Plugs creates the interfaces that are hot-plugged into running containers.
type Plugs interface {
	// Plug returns the host name of a new interface. description is the NIC's field Description.
	Plug(ctx context.Context, description string) (link string, err error)
	// Unplug removes what Plug has created, after the container has released the interface. It is idempotent.
	Unplug(ctx context.Context, description string) error
	// Keeps reports whether Adjust can change an attached interface into another one.
	Keeps(from, to string) bool
	Adjust(ctx context.Context, to string) error
}

// A link is a network interface that has been moved into a container.
type link struct {
	// Name is its name on this host.
	Name string `json:"name"`
	// Inside is its name in the container, if it is there. The container may rename it, so Index takes precedence if it
	// is not 0.
	Inside string `json:"inside"`
	Index  int    `json:"index,omitempty"`
}

func (n NIC) device() string { return n.Device }

func (n NIC) addTo(s *Spec) { s.NICs = append(s.NICs, n) }

// attach creates an interface and moves it into a running container.
func (n NIC) attach(ctx context.Context, c *live) error {
	name, err := c.plugs.Plug(ctx, n.Description)
	if err != nil {
		return err
	}
	c.Links[n.Device] = link{Name: name, Inside: name}
	if err := c.save(); err != nil {
		return err
	}
	outer, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	inside, err := c.network()
	if err != nil {
		return err
	}
	defer inside.Close()
	if _, err := inside.LinkByName(n.Name); err == nil {
		return fmt.Errorf("the container already has an interface %s", n.Name)
	}
	if err := netlink.LinkSetNsPid(outer, c.init.pid); err != nil {
		return fmt.Errorf("move the interface %s into the container: %w", name, err)
	}
	own, err := inside.LinkByName(name)
	if err != nil {
		return err
	}
	c.Links[n.Device] = link{Name: name, Inside: n.Name, Index: own.Attrs().Index}
	if err := inside.LinkSetName(own, n.Name); err != nil {
		return fmt.Errorf("rename the interface to %s in the container: %w", n.Name, err)
	}
	return inside.LinkSetUp(own)
}

// detach removes an interface from a running container.
func (n NIC) detach(ctx context.Context, c *live) error {
	given, known := c.Links[n.Device]
	if known {
		if err := c.moveToHost(given); err != nil {
			return err
		}
	}
	if err := c.plugs.Unplug(ctx, n.Description); err != nil {
		return err
	}
	delete(c.Links, n.Device)
	return nil
}

// moveToHost moves an interface from the container back to the host, under its original name.
func (c *live) moveToHost(given link) error {
	inside, err := c.network()
	if err != nil {
		return err
	}
	defer inside.Close()
	var own netlink.Link
	if given.Index != 0 {
		own, err = inside.LinkByIndex(given.Index)
	} else {
		own, err = inside.LinkByName(given.Inside)
	}
	if _, missing := errors.AsType[netlink.LinkNotFoundError](err); missing {
		return nil // it has never come there, or the container has removed it
	}
	if err != nil {
		return err
	}
	here, err := netns.Get()
	if err != nil {
		return err
	}
	defer here.Close()
	if err := errors.Join(inside.LinkSetDown(own), inside.LinkSetName(own, given.Name), inside.LinkSetNsFd(own, int(here))); err != nil {
		return fmt.Errorf("move the interface %s out of the container: %w", own.Attrs().Name, err)
	}
	return nil
}

// adjustments returns the steps for interfaces that can be changed in place, and applies them to has.
func (c *live) adjustments(current, desired []part) []step {
	var all []step
	for i := range current {
		old, isNIC := current[i].(NIC)
		for _, p := range desired {
			next, ok := p.(NIC)
			if isNIC && ok && old.Device == next.Device && old.Name == next.Name && old.Description != next.Description && c.plugs.Keeps(old.Description, next.Description) {
				all = append(all, step{part: next, instead: old})
				current[i] = next
			}
		}
	}
	return all
}

// adjust performs such a step. It is idempotent, so Doubt is not set meanwhile.
func (c *live) adjust(ctx context.Context, s step) error {
	next, old := s.part.(NIC), s.instead.(NIC)
	if err := c.plugs.Adjust(ctx, next.Description); err != nil {
		return errors.Join(fmt.Errorf("Failed to update device %q: %w", next.Device, err),
			c.plugs.Adjust(ctx, old.Description)) //nolint // text of the protocol
	}
	n := slices.Index(c.Spec.NICs, old)
	c.Spec.NICs = slices.Clone(c.Spec.NICs)
	c.Spec.NICs[n] = next
	return c.save()
}

// network changes the container's interfaces.
func (c *live) network() (*netlink.Handle, error) {
	ns, err := netns.GetFromPid(c.init.pid)
	if err != nil {
		return nil, err
	}
	defer ns.Close()
	if c.init.Exited() { // perhaps it was another process's
		return nil, errors.New("the container has exited")
	}
	return netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
}

// recordLinks records the interfaces of a container that has just started, before it can change them.
func (r *Runtime) recordLinks(now running) error {
	init, err := r.init(now.Spec.Name)
	if err != nil || init == nil || len(now.Spec.NICs) == 0 {
		return err
	}
	defer init.Close()
	now.recordInitialLinks(init)
	return now.save(r)
}

// recordInitialLinks records the interfaces that a container was started with. One that the container has renamed
// already is found by its name only.
func (now *running) recordInitialLinks(init *process) {
	now.Links = map[string]link{}
	now.Spec.NICs = slices.Clone(now.Spec.NICs)
	c := live{init: init}
	inside, err := c.network()
	if err == nil {
		defer inside.Close()
	}
	for i := range now.Spec.NICs {
		n := &now.Spec.NICs[i]
		got := link{Name: n.Link, Inside: n.Name}
		if err == nil {
			if own, err := inside.LinkByName(n.Name); err == nil {
				got.Index = own.Attrs().Index
			}
		}
		now.Links[n.Device], n.Link = got, ""
	}
}

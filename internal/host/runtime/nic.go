package runtime

import "fmt"

// NIC is a network interface of a container.
type NIC struct {
	// Device names it, as that of a Mount does.
	Device string
	Name   string // inside
	// Link is the host interface that is moved into the container, and returns when the container exits. It is empty
	// for a hot-plugged NIC, which Plugs creates.
	Link string
	// Description identifies the interface to Plugs: a different value means a different interface. Its stored name is fixed.
	Description string `json:"Made"`
}

func (c *config) nic(prefix string, n NIC) error {
	for _, name := range []string{n.Name, n.Link} {
		if name == "" || len(name) > 15 { // LXC would cut it
			return fmt.Errorf("%q is not a valid interface name: expected 1 to 15 characters", name)
		}
	}
	c.set(prefix+"type", "phys")
	c.set(prefix+"link", n.Link)
	c.set(prefix+"name", n.Name)
	c.set(prefix+"flags", "up")
	return nil
}

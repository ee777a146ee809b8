package cli

import (
	"slices"

	"incusd/cmd/incus/internal/conf"
)

// recordMembers records the addresses of the cluster's members. It ignores a list with an invalid address.
func (u *Connection) recordMembers(addresses []string) {
	for _, address := range addresses {
		if _, err := hostPort("https://" + address); err != nil {
			return
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.members = addresses
}

// saveMembers lets the command's remote follow the members that the server has named. Errors are ignored, as in saveConnection.
func (a *App) saveMembers() {
	conn := a.Conn
	conn.mu.Lock()
	members, inUse := conn.members, conn.address
	conn.mu.Unlock()
	if members == nil {
		return
	}
	// Without a pinned certificate the client checks the host name, and the certificate may have no other.
	if pinned, err := a.Config().ServerCert(conn.Name); err == nil && pinned != nil {
		_ = conf.SaveLearned(a.Dirs, conn.Name, conn.Remote, followMembers(conn.Remote, members, inUse))
	}
}

// bypassedAddress returns an address that the user has configured, and that is still in use, if the learned address addr has
// answered instead; otherwise "".
func (u *Connection) bypassedAddress(addr string) string {
	if addr == "" || slices.Contains(u.Remote.Addrs, addr) {
		return ""
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	inUse := u.Remote.CurrentAddrs()
	if u.members != nil {
		inUse = followMembers(u.Remote, u.members, u.address).Addrs
	}
	for _, configured := range u.Remote.Addrs {
		if slices.Contains(inUse, configured) {
			return configured
		}
	}
	return ""
}

// isStandIn reports whether addr leads to another member than the remote's own, which is the first one that the user has
// configured. A trust token names all members, beginning with the one that has issued it.
func isStandIn(r conf.Remote, addr string) bool {
	isMember := func(addr string) bool { return slices.Contains(r.Learned.Members, addr) }
	own := slices.IndexFunc(r.Addrs, isMember)
	return isMember(addr) && (own < 0 || addr != r.Addrs[own])
}

// followMembers returns the addresses of r with those of new members appended, and without those of former members, except
// the address in use. All other addresses are the user's choice, and keep their place. A remote that has only such addresses,
// as that of a load balancer, learns nothing.
func followMembers(r conf.Remote, members []string, inUse string) conf.Learned {
	next, missing := conf.Learned{Configured: r.Addrs}, slices.Clone(members)
	for _, addr := range r.CurrentAddrs() {
		address, _ := hostPort(addr) // the client has accepted it
		isMember, wasMember := slices.Contains(members, address), slices.Contains(r.Learned.Members, addr)
		if wasMember && !isMember && address != inUse {
			continue
		}
		next.Addrs = append(next.Addrs, addr)
		if isMember || wasMember {
			next.Members = append(next.Members, addr)
		}
		missing = slices.DeleteFunc(missing, func(m string) bool { return m == address })
	}
	if len(next.Members)+len(r.Learned.Members) == 0 {
		return conf.Learned{}
	}
	for _, address := range missing {
		next.Addrs = append(next.Addrs, "https://"+address)
		next.Members = append(next.Members, "https://"+address)
	}
	return next
}

package runtime

import (
	"errors"
	"fmt"
	"slices"
	"syscall"

	"incusd/api"
)

// IDs is the ID map of an unprivileged container. No two ranges overlap.
type IDs []IDRange

// IDRange is Size users, groups or both: Inside is the first one's ID in the container, and Outside on this host.
type IDRange struct {
	Users, Groups         bool
	Inside, Outside, Size uint32
}

// check rejects an ID map that lacks the container's root, or includes the host's.
func (ids IDs) check() error {
	for _, r := range ids {
		if r.Outside == 0 || r.Size == 0 {
			return api.Errorf(api.ConfigInvalid, "An unprivileged container cannot map the host's root IDs").
				WithHint("remove the line with the host ID 0 from raw.idmap, on the instance or its profile")
		}
	}
	_, user := ids.outside(0)
	if group := slices.ContainsFunc(ids, func(r IDRange) bool { return r.Groups && r.Inside == 0 }); !user || !group {
		return errors.New("an unprivileged container requires a range of user IDs")
	}
	return nil
}

// outside returns the host ID of a user of the container.
func (ids IDs) outside(user uint32) (id uint32, ok bool) {
	for _, r := range ids {
		if r.Users && user >= r.Inside && user-r.Inside < r.Size {
			return r.Outside + user - r.Inside, true
		}
	}
	return 0, false
}

// root returns the host ID of the container's root.
func (ids IDs) root() int {
	id, _ := ids.outside(0)
	return int(id)
}

// has reports whether the owner of a host file is mapped into the container.
func (ids IDs) has(user, group uint32) bool {
	in := func(r IDRange, id uint32) bool { return id >= r.Outside && id-r.Outside < r.Size }
	return slices.ContainsFunc(ids, func(r IDRange) bool { return r.Users && in(r, user) }) &&
		slices.ContainsFunc(ids, func(r IDRange) bool { return r.Groups && in(r, group) })
}

// maps returns the ranges in the form that a new process takes.
func (ids IDs) maps() (users, groups []syscall.SysProcIDMap) {
	for _, r := range ids {
		one := syscall.SysProcIDMap{ContainerID: int(r.Inside), HostID: int(r.Outside), Size: int(r.Size)}
		if r.Users {
			users = append(users, one)
		}
		if r.Groups {
			groups = append(groups, one)
		}
	}
	return users, groups
}

// setIDs adds the lines of a container's IDs.
func (c *config) setIDs(ids IDs) {
	for _, r := range ids {
		if r.Users {
			c.set("idmap", fmt.Sprintf("u %d %d %d", r.Inside, r.Outside, r.Size))
		}
		if r.Groups {
			c.set("idmap", fmt.Sprintf("g %d %d %d", r.Inside, r.Outside, r.Size))
		}
	}
}

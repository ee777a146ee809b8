package proxy

import (
	"fmt"
	"os"
	"slices"
	"syscall"
)

// An idMap maps the user or group IDs of a container to the host's. A nil map is the identity.
type idMap []syscall.SysProcIDMap

// idMaps returns the maps of a container's init. They are nil for a nil process and for a privileged container.
func idMaps(init *process) (users, groups idMap, err error) {
	if init == nil {
		return nil, nil, nil
	}
	own, err := os.Readlink("/proc/self/ns/user")
	if err != nil {
		return nil, nil, err
	}
	theirs, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/user", init.pid))
	if err != nil || theirs == own {
		return nil, nil, err
	}
	if users, err = readIDMap(init, "uid_map"); err != nil {
		return nil, nil, err
	}
	groups, err = readIDMap(init, "gid_map")
	return users, groups, err
}

func readIDMap(init *process, name string) (m idMap, err error) {
	file, err := init.open(name, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	for {
		var r syscall.SysProcIDMap
		_, err = fmt.Fscan(file, &r.ContainerID, &r.HostID, &r.Size)
		if err != nil && len(m) == 0 {
			return nil, fmt.Errorf("read the container's %s: %w", name, err)
		}
		if err != nil { // the end of the file
			return m, nil
		}
		m = append(m, r)
	}
}

// toHost returns the host ID of a container's ID.
func (m idMap) toHost(id uint32) (int, error) {
	if m == nil {
		return int(id), nil
	}
	for _, r := range m {
		if offset := int(id) - r.ContainerID; offset >= 0 && offset < r.Size {
			return r.HostID + offset, nil
		}
	}
	return 0, fmt.Errorf("ID %d is not mapped in the container", id)
}

// hasHostID reports whether a host ID belongs to the container.
func (m idMap) hasHostID(id uint32) bool {
	return m == nil || slices.ContainsFunc(m, func(r syscall.SysProcIDMap) bool { return r.HostID <= int(id) && int(id) < r.HostID+r.Size })
}

package runtime

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Built-in mounts that a container gets at its start, beside its own. They do not change while it runs.

// lxcfsPath is the mount point of LXCFS, if the host has it. Its files report the container's memory, CPUs and uptime,
// whereas those in /proc report the host's.
const lxcfsPath = "/var/lib/lxcfs"

// credentialsPath is where the services of a container find their credentials.
const credentialsPath = "/dev/.incus-systemd-credentials"

func (r *Runtime) shown(s Spec) ([]Mount, error) {
	var all []Mount
	files, _ := filepath.Glob(filepath.Join(r.lxcfs, "proc", "*"))
	for _, file := range append(files, filepath.Join(r.lxcfs, "sys/devices/system/cpu/online")) {
		target, _ := filepath.Rel(r.lxcfs, file)
		if f, err := os.Open(file); err == nil { // without its process, lxcfs has names of files only
			f.Close()
			all = append(all, Mount{Source: file, Target: "/" + target, Optional: true})
		}
	}
	dir := r.path(s.Name, "credentials")
	if err := os.RemoveAll(dir); err != nil || len(s.Credentials) == 0 {
		return all, err
	}
	owner := 0
	if !s.Privileged {
		owner = s.IDs.root()
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(s.Credentials)) {
		if strings.Trim(name, ".") == "" || strings.ContainsAny(name, "/\x00") {
			return nil, fmt.Errorf("%q is not a valid credential name", name)
		}
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, s.Credentials[name], 0o400); err != nil {
			return nil, err
		}
		if err := os.Chown(file, owner, -1); err != nil {
			return nil, err
		}
	}
	return append(all, Mount{Source: dir, Target: credentialsPath, ReadOnly: true}), os.Chown(dir, owner, -1)
}

package runtime

import (
	"os"
	"path/filepath"
)

// Built-in mounts that a container gets at its start, beside its own.

// lxcfsPath is the mount point of LXCFS, if the host has it. Its files report the container's memory, CPUs and uptime,
// whereas those in /proc report the host's.
const lxcfsPath = "/var/lib/lxcfs"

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
	mount := r.credentialsMount(s.Name)
	if err := os.RemoveAll(mount.Source); err != nil || len(s.Credentials) == 0 {
		return all, err
	}
	return append(all, mount), r.writeCredentials(s, s.Credentials)
}

package storage

import (
	"cmp"
	"context"
	"strconv"

	"golang.org/x/sys/unix"
)

// hasInitial reports whether the root of a new volume gets an owner or a mode of its own.
func hasInitial(v Volume) bool {
	return v.Config["initial.uid"]+v.Config["initial.gid"]+v.Config["initial.mode"] != ""
}

// setInitial sets the owner and mode of a new volume whose root is the folder path.
func setInitial(path string, v Volume) error {
	if !hasInitial(v) {
		return nil
	}
	uid, gid := -1, -1 // -1 leaves it as it is
	for key, id := range map[string]*int{"initial.uid": &uid, "initial.gid": &gid} {
		if text := v.Config[key]; text != "" {
			n, err := strconv.ParseUint(text, 10, 32)
			if err != nil {
				return err
			}
			*id = int(n)
		}
	}
	if err := unix.Chown(path, uid, gid); err != nil {
		return err
	}
	text := v.Config["initial.mode"]
	if text == "" {
		return nil
	}
	mode, err := strconv.ParseUint(text, 8, 12)
	if err != nil {
		return err
	}
	return unix.Chmod(path, uint32(mode))
}

// setInitialOn is setInitial for a volume that is a file system of its own. The volume is mounted where no other
// process sees it, and the mount ends if the daemon ends.
func (at place) setInitialOn(ctx context.Context, run runner, v Volume, kind, device string) error {
	if !hasInitial(v) {
		return nil
	}
	owner := cmp.Or(v.Config["initial.uid"], "0") + ":" + cmp.Or(v.Config["initial.gid"], "0")
	return at.inMount(ctx, run, kind, device, `chown "$1" "$0" && chmod "$2" "$0" && sync -f "$0"`, owner, cmp.Or(v.Config["initial.mode"], "0711"))
}

// inMount runs a line of shell while a device is mounted. In the line, $0 is the mount point, and $1 and so on are
// args. The mount is in a namespace of its own and ends with the line.
func (at place) inMount(ctx context.Context, run runner, kind, device, line string, args ...string) error {
	all := []string{"--mount", "sh", "-c", `mount -t "$1" "$2" "$0" && shift 2 && ` + line, at.dir, kind, device}
	_, err := run(ctx, "unshare", append(all, args...)...)
	return err
}

package storage

import (
	"cmp"
	"context"
	"strconv"

	"golang.org/x/sys/unix"
)

// hasInitial reports whether a new volume's root directory gets a configured owner or mode.
func hasInitial(v Volume) bool {
	return v.Config["initial.uid"]+v.Config["initial.gid"]+v.Config["initial.mode"] != ""
}

// setInitial sets the owner and mode of the root directory of a new, empty volume.
func setInitial(path string, v Volume) error {
	if !hasInitial(v) {
		return nil
	}
	uid, gid := -1, -1 // unchanged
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

// setInitialOn is setInitial for a volume that is an unmounted file system.
func (h host) setInitialOn(ctx context.Context, v Volume, fsType, device string) error {
	if !hasInitial(v) {
		return nil
	}
	owner := cmp.Or(v.Config["initial.uid"], "0") + ":" + cmp.Or(v.Config["initial.gid"], "0")
	return h.runMounted(ctx, fsType, device, `chown "$1" "$0" && chmod "$2" "$0" && sync -f "$0"`, owner,
		cmp.Or(v.Config["initial.mode"], "0711"))
}

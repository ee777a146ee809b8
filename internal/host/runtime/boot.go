package runtime

import (
	"os"

	"incusd/internal/host/bootid"
)

// bootFile has the ID of the boot that a daemon has dealt with. It needs no sync: after a power cut, any content differs from the new ID.
func (r *Runtime) bootFile() string { return r.dir + ".boot" }

func bootMark() string {
	return "boot " + bootid.Read("/") // without an ID, only a shutdown counts as a boot
}

// HasBooted reports whether the host has booted, or SetBooted has said so, since the last SetBooted(false). isKnown is false if there
// has been no SetBooted.
func (r *Runtime) HasBooted() (hasBooted, isKnown bool) {
	mark, err := os.ReadFile(r.bootFile())
	return string(mark) != bootMark(), err == nil
}

// SetBooted decides what HasBooted reports until the next boot.
func (r *Runtime) SetBooted(hasBooted bool) error {
	mark := bootMark()
	if hasBooted {
		mark = ""
	}
	return os.WriteFile(r.bootFile(), []byte(mark), 0o600)
}

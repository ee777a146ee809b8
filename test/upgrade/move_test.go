package upgrade

import (
	"fmt"
	"os"
	"path/filepath"

	"incusd/test/internal/servers"
)

// holdableShutdown changes an image so that a container's shutdown creates /stopping, and then lasts as long as /hold exists.
const holdableShutdown = `
echo '::shutdown:/bin/sh /root/shutdown' >>rootfs/etc/inittab
echo '[ -e /hold ] && : >/stopping; while [ -e /hold ]; do sleep 1; done' >rootfs/root/shutdown
`

// A heldMove has copied the files of a running container to its target, and waits for the container to shut down.
type heldMove struct {
	source, target *servers.Server
	instance       string
	pid            string // of the container's init
}

// findInRoots returns the files of that name at the top of a member's root volumes.
func findInRoots(s *servers.Server, name string) []string {
	found, _ := filepath.Glob(filepath.Join(s.Dir, "storage-pools/local/*/*/rootfs", name)) // the pattern is valid
	return found
}

func holdMove(source, target *servers.Server, instance string) *heldMove {
	t := source.T
	t.Helper()
	m := &heldMove{source: source, target: target, instance: instance}
	m.pid = source.Incus("list", "-c", "p", "-f", "csv", "^"+instance+"$")
	source.Incus("config", "set", instance, "boot.host_shutdown_timeout=300")
	source.Incus("exec", instance, "--", "sh", "-c", "rm -f /stopping; : >/hold")
	servers.Background(t, source.Env(), filepath.Join(source.Bin, "incus"), "move", instance, "--target", target.Name, "--stateless", "--refresh")
	servers.Eventually(t, "the move shuts the container down", func() error {
		if len(findInRoots(source, "stopping")) == 0 || len(findInRoots(target, "hold")) == 0 {
			return fmt.Errorf("the source has %q, and the target %q", findInRoots(source, "stopping"), findInRoots(target, "hold"))
		}
		return nil
	})
	return m
}

// release lets the container's shutdown finish, and waits for that. It needs no daemon.
func (m *heldMove) release() {
	t := m.source.T
	t.Helper()
	for _, file := range findInRoots(m.source, "hold") {
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
	}
	servers.Eventually(t, "the container exits", func() error {
		if _, err := os.Stat("/proc/" + m.pid); err == nil {
			return fmt.Errorf("its process %s exists", m.pid)
		}
		return nil
	})
}

// requireEndedOn waits until the container runs on owner, and the other member has deleted its copy.
func (m *heldMove) requireEndedOn(owner, other *servers.Server) {
	t := owner.T
	t.Helper()
	servers.Eventually(t, "the move has ended", func() error {
		if leftovers := append(findInRoots(other, "hold"), findInRoots(other, "stopping")...); len(leftovers) > 0 {
			return fmt.Errorf("%s keeps %q", other.Name, leftovers)
		}
		state, err := owner.Try(t.Context(), "list", "-c", "sL", "-f", "csv", "^"+m.instance+"$")
		if state != "RUNNING,"+owner.Name {
			return fmt.Errorf("the container is %s: %v", state, err)
		}
		_, err = owner.Try(t.Context(), "config", "unset", m.instance, "boot.host_shutdown_timeout") // refused during a move
		return err
	})
}

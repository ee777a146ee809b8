package runtime

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"
)

func TestPeerIsTheContainerWhoseProcessHasConnected(t *testing.T) {
	for _, privileged := range []bool{false, true} {
		r, s := newContainer(t)
		s.Privileged = privileged
		dir := filepath.Join(r.dir, "..", "guest")
		must(t, os.MkdirAll(dir, 0o755))
		ln, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(dir, "sock"), Net: "unix"})
		must(t, err)
		defer ln.Close()
		must(t, os.Chmod(filepath.Join(dir, "sock"), 0o666))
		go func() {
			for {
				conn, err := ln.AcceptUnix()
				if err != nil {
					return
				}
				name, root, err := r.Peer(conn)
				fmt.Fprint(conn, name, " ", root, " ", err)
				conn.Close()
			}
		}()
		s.Mounts = append(s.Mounts, Mount{Source: dir, Target: "/dev/incus", ReadOnly: true})
		program, err := os.ReadFile(helperProgram(t))
		must(t, err)
		must(t, os.WriteFile(filepath.Join(s.Root, "bin/dial"), program, 0o755))
		start(t, r, s)
		for user, want := range map[uint32]string{0: s.Name + " true <nil>", 7: s.Name + " false <nil>"} {
			if stdout, stderr, _ := run(t, r, s, Command{Args: []string{"dial", "dial", "/dev/incus/sock"}, User: user}); stdout != want {
				t.Errorf("privileged %t, user %d: %q %q", privileged, user, stdout, stderr)
			}
		}
		conn, err := net.Dial("unix", filepath.Join(dir, "sock"))
		must(t, err)
		buffer := make([]byte, 100)
		n, err := conn.Read(buffer)
		must(t, err)
		conn.Close()
		if said := string(buffer[:n]); said != " false <nil>" {
			t.Errorf("a process of the host is %q", said)
		}
	}
}

package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"

	"github.com/vishvananda/netns"
)

// A namespace is a network namespace. It exists while its handle is open or a process is in it.
type namespace struct{ netns.NsHandle }

// run calls f in the namespace. The thread returns afterwards, since its exit would kill the daemons that it has started.
func (n namespace) run(f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	own, err := netns.Get()
	if err != nil {
		return err
	}
	defer own.Close()
	if err := netns.Set(n.NsHandle); err != nil {
		return err
	}
	return errors.Join(f(), netns.Set(own))
}

// sh runs a shell script in the namespace.
func (n namespace) sh(format string, args ...any) error {
	return n.run(func() error {
		script := fmt.Sprintf(format, args...)
		if output, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", script, err, output)
		}
		return nil
	})
}

// path returns a file by which other programs can refer to the namespace.
func (n namespace) path() string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), int(n.NsHandle)) }

// A lan is a bridge that connects hosts in 192.0.2.0/24. The zero value has no hosts.
type lan struct {
	hub namespace
	all []namespace
}

func (l *lan) close() {
	for _, n := range l.all {
		n.Close()
	}
}

// namespace creates a namespace that is closed with the LAN.
func (l *lan) namespace() (n namespace, err error) {
	own, err := netns.Get()
	if err != nil {
		return n, err
	}
	defer own.Close()
	err = namespace{own}.run(func() (err error) { n.NsHandle, err = netns.New(); return err })
	if err != nil {
		return n, err
	}
	l.all = append(l.all, n)
	return n, n.sh("ip link set lo up")
}

// host creates the host with the address 192.0.2.number.
func (l *lan) host(number int) (n namespace, err error) {
	if len(l.all) == 0 {
		if l.hub, err = l.namespace(); err != nil {
			return n, err
		}
		if err := l.hub.sh("ip link add hub up type bridge"); err != nil {
			return n, err
		}
	}
	if n, err = l.namespace(); err != nil {
		return n, err
	}
	if err := l.hub.sh("ip link add port%d master hub up type veth peer eth0 netns %s", number, n.path()); err != nil {
		return n, err
	}
	return n, n.sh("ip address add 192.0.2.%d/24 dev eth0; ip link set eth0 up", number)
}

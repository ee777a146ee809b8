package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/vishvananda/netns"

	"incusd/api"
)

const (
	// transferSize is the size of one transfer, in bytes, and transferRounds their number on each path.
	transferSize, transferRounds = 512 << 20, 9
	// newContainers is the number of containers whose reachability is measured.
	newContainers = 10
	// addressWindow is the number of allocations that stand for the 100th, and for the 1,000th.
	addressWindow = 50

	rowOverlay = "512 MiB between containers on two members"
	rowVXLAN   = "512 MiB through a hand-configured VXLAN link"
)

// dhcpClient has the files of an image whose containers configure eth0 by DHCP.
var dhcpClient = map[string]string{
	"etc/inittab":    "::respawn:/bin/busybox udhcpc -f -i eth0 -t 20 -T 1 -s /root/configure\n",
	"root/configure": "#!/bin/sh\n[ $1 != bound ] || /bin/busybox ip address add $ip/$mask dev $interface\n",
}

// A guest is one end of a path: a container, or a namespace in place of one.
type guest struct {
	namespace
	address string
}

// network measures an overlay of three members in network namespaces.
func (s *system) network(ctx context.Context) error {
	if err := containerSupport(); err != nil {
		s.results.note("The overlay was not measured: %s.", err)
		return nil
	}
	s.stopAll()
	var l lan
	defer l.close()
	defer s.shutDown()
	if err := s.formOverlay(ctx, &l, "overlay", 3); err != nil {
		return err
	}
	var containers [2]guest
	var err error
	for i := range containers {
		if containers[i], err = s.running[i].launchGuest(ctx, &l, fmt.Sprint("end", i)); err != nil {
			return err
		}
	}
	if err := s.throughput(&l, containers); err != nil {
		return err
	}
	for i := range newContainers {
		if err := s.reachability(ctx, &l, containers[0], fmt.Sprint("new", i)); err != nil {
			return err
		}
	}
	return s.allocations(ctx, len(containers)+newContainers)
}

// addHost starts a server below dir, on a new host of the LAN.
func (s *system) addHost(ctx context.Context, l *lan, dir string) (*member, error) {
	n := len(s.running) + 1
	host, err := l.host(100 + n)
	if err != nil {
		return nil, err
	}
	m, err := s.newMember(dir, fmt.Sprint("m", n))
	if err != nil {
		return nil, err
	}
	m.host, m.address = host, fmt.Sprintf("192.0.2.%d:8443", 100+n)
	return m, m.startOnHost(ctx)
}

func (m *member) startOnHost(ctx context.Context) error {
	return m.host.run(func() error { _, err := m.start(ctx); return err })
}

// formOverlay forms a cluster of hosts below dir, whose default profile has an overlay. No other member may be running.
func (s *system) formOverlay(ctx context.Context, l *lan, dir string, size int) error {
	image := filepath.Join(s.dir, "dhcp.tar")
	for i := range size {
		m, err := s.addHost(ctx, l, dir)
		if err != nil {
			return err
		}
		if i > 0 {
			err = m.host.run(func() error { return new(formed).add(ctx, s.running[0], m) }) // the client connects to the cluster
		} else if _, err = m.bootstrap(ctx); err == nil {
			err = errors.Join(writeImageWith(image, 0, dhcpClient), m.runAll(ctx, [][]string{
				{"storage", "create", "dir", "dir"},
				{"config", "set", "cluster.mesh=false"}, // the group mesh measures the encryption
				{"network", "create", "overlay", "bridge.mode=overlay", "ipv4.address=10.202.0.1/16", "ipv4.nat=true", "ipv6.address=none"},
				{"profile", "device", "add", "default", "root", "disk", "path=/", "pool=dir"},
				{"profile", "device", "add", "default", "eth0", "nic", "network=overlay"},
				{"image", "import", image, "--alias", "dhcp"},
			}))
		}
		if err == nil {
			err = s.awaitQuiet(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// shutDown stops the members with their containers and DHCP servers, which would outlive a kill.
func (s *system) shutDown() {
	defer s.stopAll()
	if len(s.running) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	names, err := s.running[0].incus(ctx, "", "list", "status=running", "-c", "n", "-f", "csv")
	if names != "" {
		_, err = s.running[0].incus(ctx, "", append([]string{"delete", "--force"}, strings.Fields(names)...)...)
	}
	// Without a quorum a shutdown takes seconds, so all run at once.
	err = errors.Join(err, manyTimes(len(s.running), len(s.running), func(i int) error {
		cmd := exec.CommandContext(ctx, s.daemon, "shutdown")
		cmd.Env = s.running[i].env()
		return cmd.Run()
	}))
	if err != nil {
		fmt.Fprintf(os.Stderr, "bench: %s: cleanup failed: %v\n", s, err)
	}
}

// launchGuest launches a container on m, and returns it when it has its address.
func (m *member) launchGuest(ctx context.Context, l *lan, name string, flags ...string) (g guest, err error) {
	g, launched, err := m.beginLaunch(ctx, l, name, flags...)
	return g, errors.Join(err, <-launched)
}

// beginLaunch is launchGuest that does not wait for the client, whose result arrives on launched.
func (m *member) beginLaunch(ctx context.Context, l *lan, name string, flags ...string) (g guest, _ <-chan error, _ error) {
	launched := make(chan error, 1)
	go func() {
		_, err := m.incus(ctx, "", append([]string{"launch", "-q", "dhcp", name, "--target", m.name}, flags...)...)
		launched <- err
	}()
	waiting, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	err := poll(waiting, 2*time.Millisecond, func() (found bool, err error) {
		var state api.InstanceState
		if m.api.get(ctx, "/1.0/instances/"+name+"/state", &state) != nil {
			return false, nil // not created yet
		}
		for _, a := range state.Network["eth0"].Addresses {
			if a.Family == "inet" {
				g.address = a.Address
				if g.NsHandle, err = netns.GetFromPid(int(state.PID)); err == nil {
					l.all = append(l.all, g.namespace)
				}
				return true, err
			}
		}
		return false, nil
	})
	if err != nil {
		err = fmt.Errorf("wait for the address of %s: %w", name, err)
	}
	return g, launched, err
}

// reachability measures the time from the address of a new container on the last member to its first reply to from.
func (s *system) reachability(ctx context.Context, l *lan, from guest, name string) error {
	g, launched, err := s.running[2].beginLaunch(ctx, l, name)
	if err == nil {
		started := time.Now()
		err = from.run(func() error {
			_, err := net.DialTimeout("tcp", g.address+":9", 10*time.Second)
			if errors.Is(err, syscall.ECONNREFUSED) {
				return nil
			}
			return fmt.Errorf("%s does not refuse a connection: %w", name, err)
		})
		s.results.durations("new container, from its address to a reply across members", time.Since(started))
	}
	return errors.Join(err, <-launched)
}

// throughput compares the overlay with the same topology on two hosts without a daemon or firewall rules.
func (s *system) throughput(l *lan, containers [2]guest) error {
	var plain [2]guest
	for i := range plain {
		host, err := l.host(201 + i)
		if err != nil {
			return err
		}
		if plain[i].namespace, err = l.namespace(); err != nil {
			return err
		}
		plain[i].address = fmt.Sprint("10.203.0.", i+1)
		err = errors.Join(host.sh(`ip link add br0 up type bridge
			ip link add vx0 master br0 up mtu 1450 type vxlan id 1 dstport 4789 local 192.0.2.%d remote 192.0.2.%d
			ip link add guest master br0 up mtu 1450 type veth peer eth0 mtu 1450 netns %s`, 201+i, 202-i, plain[i].path()),
			plain[i].sh("ip address add %s/24 dev eth0; ip link set eth0 up", plain[i].address))
		if err != nil {
			return err
		}
	}
	ratio, err := s.compareTransfers(transferRounds, rowOverlay, containers, rowVXLAN, plain)
	if err != nil {
		return err
	}
	s.results.note("The overlay's throughput is %.2f of the hand-configured link's; the target is at least 0.9.", ratio)
	return nil
}

// compareTransfers alternates between two paths, and returns the throughput of the first relative to the second.
func (s *system) compareTransfers(rounds int, ourRow string, ours [2]guest, plainRow string, plain [2]guest) (float64, error) {
	for range rounds {
		for row, ends := range map[string][2]guest{ourRow: ours, plainRow: plain} {
			took, err := transfer(ends[0], ends[1])
			if err != nil {
				return 0, fmt.Errorf("%s: %w", row, err)
			}
			s.results.durations(row, took)
		}
	}
	measured, _, _ := s.results.cell(ourRow).result()
	reference, _, _ := s.results.cell(plainRow).result()
	return reference / measured, nil
}

// transfer returns how long transferSize bytes take over one TCP connection.
func transfer(from, to guest) (time.Duration, error) {
	var listener net.Listener
	if err := to.run(func() (err error) { listener, err = net.Listen("tcp", to.address+":0"); return err }); err != nil {
		return 0, err
	}
	defer listener.Close()
	var out net.Conn
	if err := from.run(func() (err error) {
		out, err = net.DialTimeout("tcp", listener.Addr().String(), 10*time.Second)
		return err
	}); err != nil {
		return 0, err
	}
	defer out.Close()
	in, err := listener.Accept()
	if err != nil {
		return 0, err
	}
	defer in.Close()
	started := time.Now()
	if err := in.SetDeadline(started.Add(time.Minute)); err != nil {
		return 0, err
	}
	go func() { // until out is closed
		for block := make([]byte, 256<<10); ; {
			if _, err := out.Write(block); err != nil {
				return
			}
		}
	}()
	block := make([]byte, 256<<10)
	for received := 0; received < transferSize && err == nil; received += len(block) {
		_, err = io.ReadFull(in, block)
	}
	return time.Since(started), err
}

// allocations creates empty instances on the overlay, which already has some, and measures those before the 100th and the
// 1,000th. The CPU time includes the other members' work.
func (s *system) allocations(ctx context.Context, existing int) error {
	m, next := s.running[0], existing
	create := func(int) error {
		next++
		post := map[string]any{"name": fmt.Sprint(emptyPrefix, next), "source": map[string]string{"type": "none"}}
		var op api.Operation
		if err := m.api.do(ctx, http.MethodPost, "/1.0/instances?target="+m.name, post, &op); err != nil {
			return err
		}
		if err := m.api.get(ctx, "/1.0/operations/"+op.ID+"/wait", &op); err != nil || op.Err == "" {
			return err
		}
		return errors.New(op.Err)
	}
	for _, total := range []int{100, 1000} {
		if _, err := oneByOne(total-addressWindow-next, create); err != nil {
			return err
		}
		before, err := cpuTimes(s.pids()...)
		if err != nil {
			return err
		}
		samples, err := oneByOne(addressWindow, create)
		if err != nil {
			return err
		}
		after, err := cpuTimes(s.pids()...)
		if err != nil {
			return err
		}
		var used time.Duration
		for i := range after {
			used += after[i] - before[i]
		}
		row := fmt.Sprintf("instance with overlay address %d", total)
		s.results.durations(row, samples...)
		s.results.durations(row+": CPU of all members", used/addressWindow)
	}
	return nil
}

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"syscall"
	"time"

	"incusd/api"
	"incusd/internal/host/wireguard"
)

const (
	// meshRounds is the number of transfers on each path. wireguard-go takes many seconds for one.
	meshRounds = 3

	rowMeshEnabled   = "enabling the mesh, longest exchange between containers"
	rowMeshRestarted = "mesh of 3, from the start of all members to a container's reply"
	rowMeshMoved     = "mesh, from a site's new public address to a container's reply"
	rowMeshRemoved   = "mesh, from a member's forced removal to its container's last reply"
	rowMesh          = "512 MiB between containers over the mesh"
	rowWireGuard     = "512 MiB through VXLAN over hand-configured WireGuard"
)

// mesh measures an overlay of three members while the mesh is enabled, and afterwards.
func (s *system) mesh(ctx context.Context) error {
	_, noTool := exec.LookPath("wg")
	if err := errors.Join(containerSupport(), noTool); err != nil {
		s.results.note("The mesh was not measured: %s.", err)
		return nil
	}
	s.stopAll()
	var l lan
	defer l.close()
	defer l.deleteWireGuard()
	defer s.shutDown()
	if err := s.formOverlay(ctx, &l, "mesh", 3); err != nil {
		return err
	}
	var containers [2]guest
	var err error
	for i := range containers {
		if containers[i], err = s.running[i].launchGuest(ctx, &l, fmt.Sprint("end", i)); err != nil {
			return err
		}
	}
	if err := s.enableMesh(ctx, containers); err != nil {
		return err
	}
	if err := s.meshThroughput(ctx, &l, containers); err != nil {
		return err
	}
	if err := s.restartMesh(ctx, &l, containers); err != nil {
		return err
	}
	return s.distantSite(ctx, &l, containers[0])
}

// enableMesh fails if a connection between the containers breaks.
func (s *system) enableMesh(ctx context.Context, containers [2]guest) error {
	stop, err := keepTalking(containers[0], containers[1])
	if err != nil {
		return err
	}
	_, err = s.running[0].incus(ctx, "", "config", "set", "cluster.mesh=true")
	if err == nil {
		err = sleep(ctx, 5*time.Second) // the tunnels move after the command
	}
	longest, broken := stop()
	s.results.durations(rowMeshEnabled, longest)
	return errors.Join(err, broken)
}

// meshThroughput compares the mesh with the same topology and the same WireGuard on two hosts without a daemon.
func (s *system) meshThroughput(ctx context.Context, l *lan, containers [2]guest) error {
	var plain [2]guest
	keys := [2]api.Secret{wireguard.NewKey(), wireguard.NewKey()}
	for i := range plain {
		host, err := l.host(201 + i)
		if err != nil {
			return err
		}
		if plain[i].namespace, err = l.namespace(); err != nil {
			return err
		}
		plain[i].address = fmt.Sprint("10.203.0.", i+1)
		err = host.sh(`link=iwgbench%[1]d; ip link add $link type wireguard 2>/dev/null || wireguard-go $link
			echo %[3]s | wg set $link listen-port 8443 private-key /dev/stdin peer %[4]s allowed-ips fd00::%[2]d endpoint 192.0.2.%[2]d:8443
			ip address add fd00::%[1]d/64 dev $link nodad; ip link set $link up mtu 1420; ip link add br0 up type bridge
			ip link add vx0 master br0 up mtu 1350 type vxlan id 1 dstport 4789 local fd00::%[1]d remote fd00::%[2]d
			ip link add guest master br0 up mtu 1350 type veth peer eth0 mtu 1350 netns %[5]s`,
			201+i, 202-i, string(keys[i]), wireguard.PublicKey(keys[1-i]), plain[i].path())
		if err != nil {
			return err
		}
		if err := plain[i].sh("ip address add %s/24 dev eth0; ip link set eth0 up", plain[i].address); err != nil {
			return err
		}
	}
	ratio, err := s.compareTransfers(meshRounds, rowMesh, containers, rowWireGuard, plain)
	if err != nil {
		return err
	}
	var mesh api.ClusterMesh
	if err := s.running[0].api.get(ctx, "/1.0/cluster/mesh", &mesh); err != nil {
		return err
	}
	s.results.note("The mesh's throughput is %.2f of the hand-configured link's, with %s; the target is at least 0.9.",
		ratio, mesh.Members[0].Implementation)
	return nil
}

// restartMesh kills all daemons and deletes their interfaces, as a power cut would, and measures the return of the containers' traffic.
func (s *system) restartMesh(ctx context.Context, l *lan, containers [2]guest) error {
	for _, m := range s.running {
		m.kill()
	}
	l.deleteWireGuard()
	started := time.Now()
	for _, m := range s.running {
		if err := m.startOnHost(ctx); err != nil {
			return err
		}
	}
	if err := s.awaitReply(ctx, containers[0], containers[1], rowMeshRestarted, started); err != nil {
		return err
	}
	return s.awaitQuiet(ctx)
}

// replies reports whether a container's kernel refuses a connection from g within a short time.
func (g guest) replies(to guest) bool {
	err := g.run(func() error {
		_, err := net.DialTimeout("tcp", to.address+":9", 200*time.Millisecond)
		return err
	})
	return errors.Is(err, syscall.ECONNREFUSED)
}

// awaitReply records the time from started to a container's first reply.
func (s *system) awaitReply(ctx context.Context, from, to guest, row string, started time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := poll(ctx, 10*time.Millisecond, func() (bool, error) { return from.replies(to), nil }); err != nil {
		return fmt.Errorf("%s: %w", row, err)
	}
	s.results.durations(row, time.Since(started))
	return nil
}

// distantSite adds a member behind NAT, changes the public address of its router, and removes the member by force.
func (s *system) distantSite(ctx context.Context, l *lan, from guest) error {
	router, m, err := s.joinBehindNAT(ctx, l)
	if err != nil {
		return err
	}
	distant, err := m.launchGuest(ctx, l, "distant")
	if err != nil {
		return err
	}
	started := time.Now()
	// The kernel forgets the masqueraded connections of a deleted address.
	if err := router.sh("ip address del 192.0.2.150/24 dev eth0; ip address add 192.0.2.151/24 dev eth0"); err != nil {
		return err
	}
	if err := s.awaitReply(ctx, from, distant, rowMeshMoved, started); err != nil {
		return err
	}
	if _, err := s.running[0].incus(ctx, "", "cluster", "remove", m.name, "--force", "--yes"); err != nil {
		return err
	}
	removed, last := time.Now(), time.Duration(0)
	for time.Since(removed) < 3*time.Second {
		if from.replies(distant) {
			last = time.Since(removed)
		}
	}
	s.results.durations(rowMeshRemoved, last)
	return nil
}

func (s *system) joinBehindNAT(ctx context.Context, l *lan) (router namespace, m *member, err error) {
	if router, err = l.host(150); err != nil {
		return router, nil, err
	}
	if m, err = s.newMember("mesh", "office"); err != nil {
		return router, nil, err
	}
	m.address = "192.168.1.11:8443"
	if m.host, err = l.namespace(); err != nil {
		return router, nil, err
	}
	err = router.sh(`ip link add lan up type veth peer eth0 netns %s; ip address add 192.168.1.1/24 dev lan
		echo 1 >/proc/sys/net/ipv4/ip_forward
		nft 'table ip router { chain outgoing { type nat hook postrouting priority srcnat; oifname eth0 masquerade; }; }'`, m.host.path())
	if err != nil {
		return router, nil, err
	}
	if err := m.host.sh("ip address add 192.168.1.11/24 dev eth0; ip link set eth0 up; ip route add default via 192.168.1.1"); err != nil {
		return router, nil, err
	}
	if err := m.startOnHost(ctx); err != nil {
		return router, nil, err
	}
	if err := m.host.run(func() error { return new(formed).add(ctx, s.running[0], m) }); err != nil {
		return router, nil, err
	}
	return router, m, s.awaitQuiet(ctx)
}

// deleteWireGuard deletes the WireGuard interfaces of all hosts. A wireguard-go process would keep its namespace alive.
func (l *lan) deleteWireGuard() {
	for _, n := range l.all {
		_ = n.sh(`for link in $(ip -o link | grep -o 'iwg[0-9a-z]*'); do ip link delete $link; done`) // most hosts have none
	}
}

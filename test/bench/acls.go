package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"
)

const (
	// aclRounds is the number of transfers on each path in each mode, and ruleChanges that of changed rules.
	aclRounds, ruleChanges = 15, 9
	// crowdContainers containers on one member have crowdNICs NICs each, besides eth0. A bridge has at most 1,023 ports.
	crowdContainers, crowdNICs = 20, 49

	rowNeighborsFiltered = "512 MiB between neighbors, with 100 rules"
	rowNeighborsOpen     = "512 MiB between neighbors, without an ACL"
	rowMembersFiltered   = "512 MiB between members, with 100 rules"
	rowMembersOpen       = "512 MiB between members, without an ACL"
	rowNeighborsFloor    = "512 MiB between neighbors, with br_netfilter and one stateful rule"
	rowMembersFloor      = "512 MiB between members, with br_netfilter and one stateful rule"
	rowAttachACL         = "attaching 100 rules to a network with 1,000 NICs"
	rowRuleChange        = "change of one rule with 1,000 NICs"
	rowLaunchInCrowd     = "launch beside 1,000 filtered NICs"
	rowFirstOfCrowd      = "launch with 50 filtered NICs, as the first of 20"
	rowLastOfCrowd       = "launch with 50 filtered NICs, as the last of 20"
	rowWholeCrowd        = "20 launches with 50 filtered NICs each"
)

// The floor is the least that any stateful filter between the ports of a bridge costs. addFloor installs it on a host, without
// the daemon.
const (
	addFloor = `ip link set overlay type bridge nf_call_iptables 1 nf_call_ip6tables 1
		nft 'table inet floor { chain forward { type filter hook forward priority 0; ct state established accept; }; }'`
	removeFloor = "ip link set overlay type bridge nf_call_iptables 0 nf_call_ip6tables 0; nft delete table inet floor"
)

// hundredRules returns an ACL with 100 rules in each direction, of which only the last matches the benchmark's traffic.
func hundredRules() string {
	var acl strings.Builder
	for direction, peer := range map[string]string{"ingress": "source", "egress": "destination"} {
		fmt.Fprintf(&acl, "%s:\n", direction)
		for n := range 99 {
			fmt.Fprintf(&acl, "- {action: drop, state: enabled, protocol: tcp, destination_port: %d, %s: 198.51.100.%[1]d}\n", n+1, peer)
		}
		fmt.Fprintf(&acl, "- {action: allow, state: enabled, protocol: tcp, %s: '@internal'}\n", peer)
	}
	return acl.String()
}

// acls measures network ACLs on an overlay of three members in network namespaces.
func (s *system) acls(ctx context.Context) error {
	if err := containerSupport(); err != nil {
		s.results.note("Network ACLs were not measured: %s.", err)
		return nil
	}
	s.stopAll()
	var l lan
	defer l.close()
	defer s.shutDown()
	if err := s.formOverlay(ctx, &l, "acls", 3); err != nil {
		return err
	}
	for _, m := range s.running { // as on Debian, only bridges with ACLs pay for br_netfilter
		if err := m.host.sh("cd /proc/sys/net; test ! -d bridge || echo 0 | tee bridge/bridge-nf-call-ip*tables"); err != nil {
			return err
		}
	}
	var ends [3]guest
	var err error
	for i, m := range []*member{s.running[0], s.running[0], s.running[1]} {
		if ends[i], err = m.launchGuest(ctx, &l, fmt.Sprint("end", i)); err != nil {
			return err
		}
	}
	if _, err := s.running[0].incus(ctx, hundredRules(), "network", "acl", "create", "hundred"); err != nil {
		return err
	}
	if err := s.filteredThroughput(ctx, ends[0], ends[1], ends[2]); err != nil {
		return err
	}
	return s.changesInCrowd(ctx, &l, ends[2], ends[0])
}

// filteredThroughput alternates between the ACL, no filter and the floor, and leaves the network without a filter.
func (s *system) filteredThroughput(ctx context.Context, from, neighbor, remote guest) error {
	attach := func(acls string) error {
		_, err := s.running[0].incus(ctx, "", "network", "set", "overlay", "security.acls="+acls)
		return err
	}
	onHosts := func(script string) error {
		return errors.Join(s.running[0].host.sh("%s", script), s.running[1].host.sh("%s", script))
	}
	for range aclRounds {
		for _, mode := range []struct {
			enter              func(string) error
			argument           string
			neighbors, members string
		}{
			{attach, "hundred", rowNeighborsFiltered, rowMembersFiltered},
			{attach, "", rowNeighborsOpen, rowMembersOpen},
			{onHosts, addFloor, rowNeighborsFloor, rowMembersFloor},
		} {
			if err := mode.enter(mode.argument); err != nil {
				return err
			}
			for row, to := range map[string]guest{mode.neighbors: neighbor, mode.members: remote} {
				took, err := transfer(from, to)
				if err != nil {
					return fmt.Errorf("%s: %w", row, err)
				}
				s.results.durations(row, took)
			}
		}
		if err := onHosts(removeFloor); err != nil {
			return err
		}
	}
	median := func(row string) float64 {
		value, _, _ := s.results.cell(row).result()
		return value
	}
	s.results.note("With 100 rules, throughput is %.2f of that without between neighbors, and %.2f between members; the target is 0.9.",
		median(rowNeighborsOpen)/median(rowNeighborsFiltered), median(rowMembersOpen)/median(rowMembersFiltered))
	s.results.note("With br_netfilter and one stateful rule, it is %.2f between neighbors, and %.2f between members.",
		median(rowNeighborsOpen)/median(rowNeighborsFloor), median(rowMembersOpen)/median(rowMembersFloor))
	return nil
}

// changesInCrowd plugs 1,000 NICs on the first member, and changes their common ACL while a connection to that member is in use.
// The NICs of each container also have an ACL of their own.
func (s *system) changesInCrowd(ctx context.Context, l *lan, from, to guest) error {
	m := s.running[0]
	timed := func(row string, args ...string) error {
		started := time.Now()
		_, err := m.incus(ctx, "", args...)
		s.results.durations(row, time.Since(started))
		return err
	}
	if _, err := m.incus(ctx, "", "network", "set", "overlay", "dns.mode=none"); err != nil { // a container has many NICs on it
		return err
	}
	// Without IPv6, the NICs do not flood each other with address probes.
	var launches []time.Duration
	var total time.Duration
	for c := range crowdContainers {
		name, config := fmt.Sprint("crowd", c), "config: {linux.sysctl.net.ipv6.conf.all.disable_ipv6: 1}\ndevices:\n"
		for n := range crowdNICs {
			config += fmt.Sprintf("  nic%02d: {type: nic, network: overlay, name: nic%[1]d, security.acls: %s}\n", n, name)
		}
		if _, err := m.incus(ctx, "", "network", "acl", "create", name); err != nil {
			return err
		}
		started := time.Now()
		if _, err := m.incus(ctx, config, "launch", "-q", "dhcp", name, "--target", m.name); err != nil {
			return err
		}
		launches = append(launches, time.Since(started))
		total += launches[c]
	}
	s.results.durations(rowFirstOfCrowd, launches[0])
	s.results.durations(rowLastOfCrowd, launches[crowdContainers-1])
	s.results.durations(rowWholeCrowd, total)
	if err := timed(rowAttachACL, "network", "set", "overlay", "security.acls=hundred"); err != nil {
		return err
	}
	stop, err := keepTalking(from, to)
	if err != nil {
		return err
	}
	for n := 0; n < ruleChanges && err == nil; n++ {
		err = timed(rowRuleChange, "network", "acl", "rule", "add", "hundred", "ingress", "action=reject", "protocol=udp",
			fmt.Sprint("destination_port=", n+1))
	}
	longest, broken := stop()
	if err := errors.Join(err, broken); err != nil {
		return err
	}
	s.results.note("During the changes of rules, no allowed connection failed, and the longest round trip took %s.", short(longest))
	return timed(rowLaunchInCrowd, "launch", "-q", "dhcp", "late", "--target", m.name)
}

// keepTalking sends a byte through one connection, and opens another, every 10 ms. stop returns the longest time for both.
func keepTalking(from, to guest) (stop func() (time.Duration, error), err error) {
	var listener net.Listener
	if err := to.run(func() (err error) { listener, err = net.Listen("tcp", to.address+":0"); return err }); err != nil {
		return nil, err
	}
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go func() {
				defer conn.Close()
				_, _ = io.Copy(conn, conn)
			}()
		}
	}()
	dial := func() (conn net.Conn, err error) {
		err = from.run(func() (err error) {
			conn, err = net.DialTimeout("tcp", listener.Addr().String(), 10*time.Second)
			return err
		})
		return conn, err
	}
	kept, err := dial()
	if err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	exchange := func() error {
		fresh, err := dial()
		if err != nil {
			return err
		}
		_, sent := kept.Write([]byte{0})
		err = errors.Join(sent, fresh.Close(), kept.SetDeadline(time.Now().Add(10*time.Second)))
		_, received := kept.Read(make([]byte, 1))
		return errors.Join(err, received)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var longest time.Duration
	done := make(chan error)
	go func() {
		var err error
		for ; err == nil && ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
			started := time.Now()
			err = exchange()
			longest = max(longest, time.Since(started))
		}
		done <- errors.Join(err, kept.Close(), listener.Close())
	}()
	return func() (time.Duration, error) {
		cancel()
		err := <-done
		return longest, err
	}, nil
}

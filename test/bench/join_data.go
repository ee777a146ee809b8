package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"
)

const (
	joiningContainers = 100

	rowJoinWithData = "join of a server with 100 running containers"
)

// joinWithData measures the join of a standalone server whose containers keep running.
func (s *system) joinWithData(ctx context.Context) error {
	if err := containerSupport(); err != nil {
		s.results.note("The join with data was not measured: %s.", err)
		return nil
	}
	s.stopAll()
	var l lan
	defer l.close()
	defer s.shutDown()
	if err := s.formOverlay(ctx, &l, "join", 3); err != nil {
		return err
	}
	m, err := s.addHost(ctx, &l, "join")
	if err != nil {
		return err
	}
	setup := [][]string{
		{"storage", "create", "dir", "dir"},
		{"network", "create", "own", "ipv4.address=10.204.0.1/16", "ipv6.address=none"},
		{"profile", "device", "add", "default", "root", "disk", "path=/", "pool=dir"},
		{"profile", "device", "add", "default", "eth0", "nic", "network=own"},
		{"image", "import", filepath.Join(s.dir, "dhcp.tar"), "--alias", "dhcp"},
	}
	for n := range joiningContainers {
		setup = append(setup, []string{"launch", "-q", "dhcp", fmt.Sprint("c", n)})
	}
	if err := m.runAll(ctx, setup); err != nil {
		return err
	}
	if err := m.awaitListed(ctx, "4", "(eth0)", joiningContainers); err != nil {
		return err
	}
	return s.timeJoinWithData(ctx, m)
}

// timeJoinWithData fails if a container has another process or address after the join.
func (s *system) timeJoinWithData(ctx context.Context, m *member) error {
	list := []string{"list", "-f", "csv", "-c", "np4"}
	before, err := m.incus(ctx, "", list...)
	if err != nil {
		return err
	}
	token, err := s.running[0].incus(ctx, "", "cluster", "add", "-q", m.name)
	if err != nil {
		return err
	}
	preseed := fmt.Sprintf("cluster: {enabled: true, server_address: %q, cluster_token: %q, keep_data: true}", m.address, token)
	started := time.Now()
	err = m.host.run(func() error { // the client connects to the cluster
		_, err := m.incus(ctx, preseed, "admin", "init", "--preseed")
		return err
	})
	if err != nil {
		return err
	}
	s.results.durations(rowJoinWithData, time.Since(started))
	after, err := s.running[0].incus(ctx, "", list...)
	if err == nil && after != before {
		return errors.New("the join has restarted containers, or changed their addresses")
	}
	return err
}

package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"incusd/test/loopback"
)

// An etcdMember is one process of etcd, which writes beside this project are compared with.
type etcdMember struct {
	name, peer, client string
	cmd                *exec.Cmd
}

// besideEtcd measures writes on the leader of the cluster of three, in turns with writes on the leader
// of three members of etcd: what else the machine does meets both.
func (b *bench) besideEtcd(ctx context.Context) error {
	if _, err := exec.LookPath("etcd"); err != nil {
		b.table.note("No writes beside etcd: there is no etcd here (Debian package etcd-server).")
		return nil
	}
	leader, _, err := b.leader(ctx)
	if err != nil {
		return err
	}
	peers, err := b.startEtcd(ctx)
	defer stopEtcd(peers)
	if err != nil {
		return err
	}
	other, err := etcdLeader(ctx, peers)
	if err != nil {
		return err
	}
	sides := []*struct {
		name  string
		write func(client, i int) error
		alone []time.Duration
		crowd loadResult
	}{
		{name: "write in turns with etcd: this project", write: func(client, i int) error {
			return leader.api.setConfig(ctx, fmt.Sprintf("user.turns.%d", client), strconv.Itoa(i))
		}},
		{name: "write in turns with etcd: etcd", write: func(client, i int) error {
			return other.put(ctx, fmt.Sprintf("user.turns.%d", client), strconv.Itoa(i))
		}},
	}
	const turns = 6
	for range turns {
		for _, side := range sides {
			alone, err := oneByOne(max(b.calls/turns, 1), func(i int) error { return side.write(0, i) })
			if err != nil {
				return fmt.Errorf("%s: %w", side.name, err)
			}
			crowd, err := underLoad(ctx, b.clients, b.load/turns, side.write)
			if err != nil {
				return fmt.Errorf("%s: %w", side.name, err)
			}
			side.alone = append(side.alone, alone...)
			side.crowd.clients = crowd.clients
			side.crowd.took += crowd.took
			side.crowd.latencies = append(side.crowd.latencies, crowd.latencies...)
		}
	}
	for _, side := range sides {
		b.table.durations(side.name, side.alone)
		b.table.rate(side.name+", many clients", side.crowd)
	}
	return nil
}

// startEtcd starts a cluster of three. Members speak to each other without encryption.
func (b *bench) startEtcd(ctx context.Context) ([]*etcdMember, error) {
	var peers []*etcdMember
	var cluster []string
	for i := range 3 {
		m := &etcdMember{name: fmt.Sprintf("e%d", i+1)}
		for _, url := range []*string{&m.peer, &m.client} {
			address, err := loopback.Take()
			if err != nil {
				return nil, err
			}
			*url = "http://" + address
		}
		peers = append(peers, m)
		cluster = append(cluster, m.name+"="+m.peer)
	}
	for _, m := range peers {
		if err := m.start(filepath.Join(b.dir, "etcd-"+m.name), strings.Join(cluster, ",")); err != nil {
			return peers, err
		}
	}
	return peers, poll(ctx, 20*time.Millisecond, func() (bool, error) {
		return peers[0].put(ctx, "ready", "yes") == nil, nil
	})
}

func (m *etcdMember) start(dir, cluster string) error {
	log, err := os.Create(dir + ".log")
	if err != nil {
		return err
	}
	defer log.Close()
	m.cmd = exec.Command("etcd", "--name", m.name, "--data-dir", dir, "--initial-cluster", cluster,
		"--listen-peer-urls", m.peer, "--initial-advertise-peer-urls", m.peer,
		"--listen-client-urls", m.client, "--advertise-client-urls", m.client)
	m.cmd.Stdout, m.cmd.Stderr = log, log
	m.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return m.cmd.Start()
}

func stopEtcd(peers []*etcdMember) {
	for _, m := range peers {
		if m.cmd != nil && m.cmd.Process != nil {
			m.cmd.Process.Kill()
			m.cmd.Wait() // how it ended is of no interest
		}
	}
}

// etcdLeader finds the member that leads.
func etcdLeader(ctx context.Context, peers []*etcdMember) (*etcdMember, error) {
	for _, m := range peers {
		var status struct {
			Leader string
			Header struct {
				MemberID string `json:"member_id"`
			}
		}
		if err := m.post(ctx, "/v3/maintenance/status", struct{}{}, &status); err != nil {
			return nil, err
		}
		if status.Leader == status.Header.MemberID {
			return m, nil
		}
	}
	return nil, errors.New("no member of etcd leads")
}

func (m *etcdMember) put(ctx context.Context, key, value string) error {
	text := base64.StdEncoding.EncodeToString
	return m.post(ctx, "/v3/kv/put", map[string]string{"key": text([]byte(key)), "value": text([]byte(value))}, nil)
}

// etcdHTTP keeps its connections, as a client of ours does.
var etcdHTTP = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64}}

func (m *etcdMember) post(ctx context.Context, path string, body, answer any) error {
	data, status, err := exchange(ctx, etcdHTTP, http.MethodPost, m.client+path, body)
	if err != nil {
		return err
	}
	if !strings.HasPrefix(status, "200") {
		return fmt.Errorf("etcd: %s: %s", status, data)
	}
	if answer == nil {
		return nil
	}
	return json.Unmarshal(data, answer)
}

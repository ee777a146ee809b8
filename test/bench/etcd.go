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

	"incusd/internal/testenv/loopback"
)

// An etcdMember is one etcd process. peer and client are its URLs.
type etcdMember struct {
	name, peer, client string
	cmd                *exec.Cmd
}

// etcdWrites returns the endpoints for writes on the leader and on a follower.
func etcdWrites(ctx context.Context, peers []*etcdMember, results *column) (onLeader, onFollower endpoint, err error) {
	leader, err := etcdLeader(ctx, peers)
	if err != nil {
		return endpoint{}, endpoint{}, err
	}
	var pids []int
	for _, m := range peers {
		pids = append(pids, m.cmd.Process.Pid)
	}
	at := func(m *etcdMember) endpoint {
		return endpoint{results, pids, func(client, i int) error { return m.put(ctx, writeKey(client), strconv.Itoa(i)) }}
	}
	return at(peers[leader]), at(peers[(leader+1)%len(peers)]), nil
}

// startEtcd starts a cluster of three, without TLS.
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
			m.cmd.Wait() // it was killed
		}
	}
}

// etcdLeader returns the index of the leader.
func etcdLeader(ctx context.Context, peers []*etcdMember) (int, error) {
	for i, m := range peers {
		var status struct {
			Leader string
			Header struct {
				MemberID string `json:"member_id"`
			}
		}
		if err := m.post(ctx, "/v3/maintenance/status", struct{}{}, &status); err != nil {
			return 0, err
		}
		if status.Leader == status.Header.MemberID {
			return i, nil
		}
	}
	return 0, errors.New("etcd has no leader")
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

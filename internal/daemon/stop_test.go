package daemon

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// unixClient speaks to the socket of a daemon.
func unixClient(t *testing.T, socket string) *http.Client {
	t.Helper()
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// Health checks connect and send nothing, and HTTP clients keep a spare connection.
func TestStopDoesNotWaitForIdleConnections(t *testing.T) {
	cfg := testConfig(t)
	cfg.Listen = net.Listen
	d, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := d.listeners.HTTPS.Hold("127.0.0.1:0"); err != nil {
		t.Fatal(err)
	}
	address := d.listeners.HTTPS.Bound()["127.0.0.1:0"].String()
	var conns []net.Conn
	for _, to := range [][2]string{{"unix", cfg.Paths.Socket}, {"tcp", address}} {
		conn, err := net.Dial(to[0], to[1])
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conns = append(conns, conn)
	}
	began := time.Now()
	d.Stop(t.Context())
	if took := time.Since(began); took > time.Second {
		t.Errorf("the stop took %v", took)
	}
	for _, conn := range conns {
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) && !strings.Contains(err.Error(), "reset") {
			t.Errorf("the connection is %v", err)
		}
	}
}

// heldDisk makes the write of the key user.x wait.
type heldDisk struct {
	raft.LogStore
	held    chan struct{} // closed when a write waits
	release chan struct{}
}

func (d *heldDisk) StoreLogs(logs []*raft.Log) error {
	if bytes.Contains(logs[0].Data, []byte("user.x")) {
		close(d.held)
		<-d.release
	}
	return d.LogStore.StoreLogs(logs)
}

// A change that has begun is answered. New requests are told that the server is stopping.
func TestStopFinishesTheRequestsUnderWay(t *testing.T) {
	cfg := testConfig(t)
	disk := &heldDisk{held: make(chan struct{}), release: make(chan struct{})}
	cfg.WrapLog = func(l raft.LogStore) raft.LogStore { disk.LogStore = l; return disk }
	d, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	client := unixClient(t, cfg.Paths.Socket)
	answer := make(chan string, 1)
	go func() {
		req, _ := http.NewRequest(http.MethodPatch, "http://incus/1.0", strings.NewReader(`{"config":{"user.x":"1"}}`))
		answer <- text(client.Do(req))
	}()
	<-disk.held
	stopped := make(chan struct{})
	go func() { d.Stop(context.Background()); close(stopped) }()
	for !strings.Contains(text(client.Get("http://incus/1.0")), "shutting down") {
		select {
		case <-stopped:
			t.Fatal("it did not wait")
		default:
		}
	}
	close(disk.release)
	if got := <-answer; !strings.Contains(got, `"status_code":200`) {
		t.Errorf("the change was answered with %s", got)
	}
	<-stopped
}

func text(resp *http.Response, err error) string {
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return string(body)
}

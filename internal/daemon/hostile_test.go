package daemon

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/server/listen"
	"incusd/internal/testenv/crowd"
	"incusd/internal/testenv/loopback"
	"incusd/internal/trust"
)

// crowdedDaemon is a daemon that listens on this machine's network and trusts one administrator.
type crowdedDaemon struct {
	t       *testing.T
	d       *Daemon
	address string
	admin   *trust.KeyPair
}

func newCrowdedDaemon(t *testing.T) *crowdedDaemon {
	t.Helper()
	address, err := loopback.Take()
	if err != nil {
		t.Skip(err)
	}
	dir := t.TempDir()
	d, err := Start(Config{Paths: Paths{Dir: dir, Socket: filepath.Join(dir, "unix.socket")}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Stop(context.WithoutCancel(t.Context())) })
	local := client.Unix(d.cfg.Paths.Socket, client.Options{})
	put := api.ServerPut{Config: api.ConfigMap{"core.https_address": address}}
	if _, err := local.Query(t.Context(), "PATCH", "/1.0", put, ""); err != nil {
		t.Fatal(err)
	}
	admin, err := trust.Generate(trust.Client)
	if err != nil {
		t.Fatal(err)
	}
	if err := local.CreateCertificate(t.Context(), api.CertificatesPost{Type: api.CertificateClient, Certificate: string(admin.CertPEM)}); err != nil {
		t.Fatal(err)
	}
	return &crowdedDaemon{t, d, address, admin}
}

// ask makes an administrator's request on a connection of its own.
func (b *crowdedDaemon) ask() (time.Duration, error) {
	ctx, cancel := context.WithTimeout(b.t.Context(), 30*time.Second)
	defer cancel()
	start := time.Now()
	c := client.HTTPS(b.address, client.Pin(b.d.keys.Server().Cert, &b.admin.TLS), client.Options{})
	defer c.Close()
	var server api.Server
	reply, err := c.Query(ctx, "GET", "/1.0", nil, "")
	if err == nil {
		err = reply.Decode(&server)
	}
	if err == nil && server.Auth != "trusted" {
		err = fmt.Errorf("the administrator is %s", server.Auth)
	}
	return time.Since(start), err
}

// A thousand idle and two hundred slow clients connect from the administrator's own address. That is more than one
// source may have, but the administrator must be answered all the same. How fast that is depends on the machine;
// `make bench` measures it.
func TestAdministratorIsAnsweredInACrowd(t *testing.T) {
	b := newCrowdedDaemon(t)
	strangers := crowd.At(b.address)
	defer strangers.Go()
	if err := strangers.ComeMixed(); err != nil {
		t.Fatal(err)
	}
	var took []time.Duration
	for range 20 {
		d, err := b.ask()
		if err != nil {
			t.Fatal(err)
		}
		took = append(took, d)
	}
	slices.Sort(took)
	t.Logf("answered in %v (p50), %v (max)", took[len(took)/2], took[len(took)-1])
}

// Once a client was answered as an administrator, it keeps its connection, however many others connect.
func TestAdministratorsConnectionOutlivesACrowd(t *testing.T) {
	b := newCrowdedDaemon(t)
	conn, err := tls.Dial("tcp", b.address, client.Pin(b.d.keys.Server().Cert, &b.admin.TLS))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	get := func() {
		t.Helper()
		if _, err := io.WriteString(conn, "GET /1.0/cluster HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Read(make([]byte, 64<<10)); err != nil {
			t.Fatal(err)
		}
	}
	get()
	strangers := crowd.At(b.address)
	defer strangers.Go()
	if err := strangers.Come(listen.MaxConnsPerClient+100, crowd.Idle); err != nil {
		t.Fatal(err)
	}
	get()
}

// Only a trusted proxy can tell the client's address.
func TestOnlyATrustedProxyTellsTheClientsAddress(t *testing.T) {
	b := newCrowdedDaemon(t)
	local := client.Unix(b.d.cfg.Paths.Socket, client.Options{})
	defer local.Close()
	// ask makes a project, with a header of the PROXY protocol in front.
	ask := func() (status string, err error) {
		conn, err := net.Dial("tcp", b.address)
		if err != nil {
			return "", err
		}
		defer conn.Close()
		if _, err := io.WriteString(conn, "PROXY TCP4 192.0.2.77 192.0.2.1 1234 8443\r\n"); err != nil {
			return "", err
		}
		secure := tls.Client(conn, client.Pin(b.d.keys.Server().Cert, &b.admin.TLS))
		if _, err := io.WriteString(secure, "POST /1.0/projects HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 13\r\n\r\n{\"name\":\"p1\"}"); err != nil {
			return "", err
		}
		answer, err := io.ReadAll(secure)
		return string(answer[:min(len(answer), 12)]), err
	}
	if status, err := ask(); err == nil {
		t.Errorf("anybody may tell an address: %s", status)
	}
	put := api.ServerPut{Config: api.ConfigMap{"core.https_trusted_proxy": "nonsense, 192.0.2.1, 127.0.0.1, ::1"}}
	if _, err := local.Query(t.Context(), "PATCH", "/1.0", put, ""); err != nil {
		t.Fatal(err)
	}
	events := b.d.events.Subscribe([]string{api.EventLifecycle}, "", true)
	defer events.Close()
	if status, err := ask(); err != nil || status != "HTTP/1.1 201" {
		t.Errorf("%s, %v", status, err)
	}
	event := <-events.C()
	var info api.EventLifecycleInfo
	if err := json.Unmarshal(event.Metadata, &info); err != nil {
		t.Fatal(err)
	}
	if info.Action != "project-created" || info.Requestor.Address != "192.0.2.77" {
		t.Errorf("%s by %+v", info.Action, info.Requestor)
	}
	if took, err := b.ask(); err != nil {
		t.Errorf("without a header: %v after %s", err, took)
	}
}

package guest

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// A world has one instance, which asks about itself.
type world struct {
	t      *testing.T
	tables *state.Store
	index  uint64
	root   atomic.Bool
	client http.Client
	folder string
	server *Server
}

func newWorld(t *testing.T, prepare ...func(*Server)) *world {
	w := &world{t: t, tables: state.New(), folder: t.TempDir()}
	w.root.Store(true)
	w.must(state.KindClusterInit, state.ClusterInit{ClusterID: "c1", Member: state.Member{
		ID: "id1", Certificate: "cert", Fingerprint: "fp1", Architecture: "x86_64", CommandVersion: state.CommandVersion}})
	w.must(state.KindInstanceCreate, state.InstanceCreate{Instance: state.Instance{
		ID: "i1", Project: "default", Name: "shop1", MemberID: "id1", Architecture: "x86_64",
		Config:  map[string]string{"user.team": "a", "user.meta-data": "more: yes\n", "limits.memory": "64MiB", "volatile.cloud-init.instance-id": "u1", "volatile.eth0.hwaddr": "10:66:6a:e2:16:af"},
		Devices: map[string]map[string]string{"eth0": {"type": "nic", "nictype": "p2p", "name": "eth0"}},
	}})
	w.must(state.KindInstanceSettle, state.InstanceSettle{ID: "i1"})
	w.must(state.KindInstancePower, state.InstancePower{ID: "i1", Running: true})
	s := New(Config{
		Local: func() *raftstore.View { return &raftstore.View{View: w.tables.View()} },
		Peer:  func(*net.UnixConn) (string, bool, error) { return "i1", w.root.Load(), nil },
		SetReady: func(_ context.Context, id string, ready bool) error {
			value := map[bool]string{true: "true", false: "false"}[ready]
			w.must(state.KindInstancePower, state.InstancePower{ID: id, Stay: true, Config: map[string]string{state.ReadyKey: value}})
			return nil
		},
		Name: func() string { return "host" }, Now: time.Now, Log: slog.New(slog.DiscardHandler),
	})
	w.server = s
	for _, f := range prepare {
		f(s)
	}
	ln, err := s.Listen(w.folder)
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- s.Serve(ln) }()
	t.Cleanup(func() {
		w.client.CloseIdleConnections()
		if s.Close(); <-ended != nil {
			t.Error("it does not end cleanly")
		}
	})
	w.client.Transport = &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", w.folder+"/sock") }}
	return w
}

func (w *world) must(kind string, body any) {
	w.t.Helper()
	cmd, err := state.NewCommand(kind, "", time.Now(), nil, body)
	if err != nil {
		w.t.Fatal(err)
	}
	entry, err := state.EncodeEntry([]state.Command{cmd})
	if err != nil {
		w.t.Fatal(err)
	}
	w.index++
	if results, _, err := w.tables.Apply(w.index, 1, entry); err != nil || results[0].Err != nil {
		w.t.Fatalf("%s: %v %v", kind, err, results)
	}
}

func (w *world) ask(method, path, body string) (int, string) {
	w.t.Helper()
	r, err := http.NewRequestWithContext(w.t.Context(), method, "http://incus"+path, strings.NewReader(body))
	if err != nil {
		w.t.Fatal(err)
	}
	resp, err := w.client.Do(r)
	if err != nil {
		w.t.Fatal(err)
	}
	defer resp.Body.Close()
	said, err := io.ReadAll(resp.Body)
	if err != nil {
		w.t.Fatal(err)
	}
	return resp.StatusCode, string(said)
}

func TestContainerLearnsWhatItMayKnowOfItself(t *testing.T) {
	w := newWorld(t)
	for _, tt := range []struct {
		method, path, body string
		code               int
		says               string
	}{
		{"GET", "/", "", 200, "[\"/1.0\"]\n"},
		{"GET", "/1.0", "", 200, `{"state":"Started","api_version":"1.0","instance_type":"container","location":"host"}` + "\n"},
		{"GET", "/1.0/config", "", 200, `["/1.0/config/user.meta-data","/1.0/config/user.team"]` + "\n"},
		{"GET", "/1.0/config/user.team", "", 200, "a"},
		{"GET", "/1.0/config/user.nope", "", 404, "not found\n"},
		{"GET", "/1.0/config/limits.memory", "", 403, "not authorized\n"},
		{"GET", "/1.0/devices", "", 200, `{"eth0":{"hwaddr":"10:66:6a:e2:16:af","name":"eth0","nictype":"p2p","type":"nic"}}` + "\n"},
		{"GET", "/1.0/meta-data", "", 200, "#cloud-config\ninstance-id: u1\nlocal-hostname: shop1\nmore: yes\n"},
		{"PATCH", "/1.0", `{"state":"Foo"}`, 400, "Invalid state \"Foo\"\n"},
		{"PATCH", "/1.0", `{"state":"Started"}`, 200, ""},
		{"PATCH", "/1.0", `{"state":"Ready"}`, 200, ""},
		{"PATCH", "/1.0", `{"state":"Ready"}`, 200, ""},
		{"PATCH", "/1.0", `{"state":"Started"}`, 429, "too many changes\n"},
		{"GET", "/1.0", "", 200, `{"state":"Ready","api_version":"1.0","instance_type":"container","location":"host"}` + "\n"},
	} {
		if code, says := w.ask(tt.method, tt.path, tt.body); code != tt.code || says != tt.says {
			t.Errorf("%s %s %s: %d %q", tt.method, tt.path, tt.body, code, says)
		}
	}
	i, _ := w.tables.View().Instance("i1")
	config := map[string]string{"security.guestapi": "false"}
	w.must(state.KindInstanceUpdate, state.InstanceUpdate{ID: "i1", Expect: i.Hash(), Architecture: "x86_64", Config: config, Devices: i.Devices})
	if code, says := w.ask("GET", "/", ""); code != 403 || says != "not authorized\n" {
		t.Errorf("without the right: %d %q", code, says)
	}
	w.root.Store(false)
	w.client.CloseIdleConnections()
	if code, says := w.ask("GET", "/", ""); code != 401 || says != "Access denied for non-root user\n" {
		t.Errorf("not as root: %d %q", code, says)
	}
}

func TestContainerIsToldOfChanges(t *testing.T) {
	w := newWorld(t)
	r, err := http.NewRequestWithContext(t.Context(), "GET", "http://incus/1.0/events?type=config,device", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := w.client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	i, _ := w.tables.View().Instance("i1")
	w.must(state.KindInstanceUpdate, state.InstanceUpdate{ID: "i1", Expect: i.Hash(), Architecture: "x86_64",
		Config: map[string]string{"user.team": "b", "limits.memory": "1GiB"}, Devices: map[string]map[string]string{"none": {"type": "none"}}})
	lines := bufio.NewScanner(resp.Body)
	for _, want := range []string{
		`{"key":"user.meta-data","old_value":"more: yes\n","value":""}`, `{"key":"user.team","old_value":"a","value":"b"}`,
		`{"action":"removed","name":"eth0","config":{"hwaddr":"10:66:6a:e2:16:af","name":"eth0","nictype":"p2p","type":"nic"}}`, `{"action":"added","name":"none","config":{"type":"none"}}`,
	} {
		var e struct{ Metadata json.RawMessage }
		if !lines.Scan() || json.Unmarshal(lines.Bytes(), &e) != nil || string(e.Metadata) != want {
			t.Errorf("expected %s, got %s", want, lines.Bytes())
		}
	}
}

func TestContainerCannotTakeAllConnections(t *testing.T) {
	w := newWorld(t)
	for n := range maxConnections + 1 {
		conn, err := net.Dial("unix", w.folder+"/sock")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if n < maxConnections {
			continue
		}
		if _, err := conn.Read(make([]byte, 1)); err == nil {
			t.Error("one more gets an answer")
		}
	}
}

func TestContainerThatDoesNotListenIsNotWaitedFor(t *testing.T) {
	w := newWorld(t, func(s *Server) { s.http.WriteTimeout = time.Second })
	conn, err := net.Dial("unix", w.folder+"/sock")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "GET /1.0/events HTTP/1.1\r\nHost: incus\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	change := func(n int) {
		i, _ := w.tables.View().Instance("i1")
		config := map[string]string{"user.long": strings.Repeat(fmt.Sprintf("%6d", n), 10_000)}
		w.must(state.KindInstanceUpdate, state.InstanceUpdate{ID: "i1", Expect: i.Hash(), Architecture: "x86_64", Config: config, Devices: i.Devices})
	}
	heard := bufio.NewReader(conn)
	if _, err := heard.ReadString('\n'); err != nil { // it has begun
		t.Fatal(err)
	}
	for begun, n := time.Now(), 0; time.Since(begun) < 2*w.server.http.WriteTimeout; n++ {
		change(n)
		for line := ""; !strings.Contains(line, `"config"`); {
			if line, err = heard.ReadString('\n'); err != nil {
				t.Fatalf("while it listens: %v", err)
			}
		}
	}
	isOpen := func() bool {
		w.server.mu.Lock()
		defer w.server.mu.Unlock()
		return w.server.open["i1"] > 0
	}
	for n := 0; isOpen(); n++ {
		if n == 1000 {
			t.Fatal("what it does not take is kept for it")
		}
		change(n)
	}
}

package proxy

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/host/network"
	"incusd/internal/testenv/poll"
)

// These tests use devices in NAT mode, which need neither a relay nor root. test/hosts has the tests with containers.

// refusedPort is the target port for which a fakeHost sets no rule.
const refusedPort = "666"

// A fakeHost has containers whose init is a sleeping process, and records their NAT rules.
type fakeHost struct {
	dir   string
	inits map[string]*exec.Cmd

	mu    sync.Mutex
	rules map[string]network.DNAT // by CONTAINER/DEVICE
}

func newFakeHost(t *testing.T) *fakeHost {
	h := &fakeHost{dir: t.TempDir(), inits: map[string]*exec.Cmd{}, rules: map[string]network.DNAT{}}
	for _, container := range []string{"c1", "c2"} {
		h.inits[container] = exec.Command("sleep", "600")
		must(t, h.inits[container].Start())
		t.Cleanup(func() { h.exit(container) })
	}
	return h
}

// exit kills the init of a container, if it still runs.
func (h *fakeHost) exit(container string) {
	_ = h.inits[container].Process.Kill()
	_ = h.inits[container].Wait()
}

// run starts a Manager, as a daemon does. stop waits until it has ended.
func (h *fakeHost) run(t *testing.T) (m *Manager, stop func()) {
	m = New(Config{
		Dir: filepath.Join(h.dir, "proxies"), LogDir: filepath.Join(h.dir, "logs"), NAT: h, Log: slog.New(slog.DiscardHandler),
		InitPID: func(container string) (int, error) {
			if init := h.inits[container]; init != nil {
				return init.Process.Pid, nil
			}
			return 0, nil
		},
	})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { m.Run(ctx) })
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return m, stop
}

func (h *fakeHost) SetProxyNAT(_ context.Context, container, device string, rule network.DNAT) (bool, error) {
	if rule.TargetPorts.String() == refusedPort {
		return false, errors.New("refused by the test")
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.rules[container+"/"+device] = rule
	return false, nil
}

func (h *fakeHost) RemoveProxyNAT(_ context.Context, container, device string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.rules, container+"/"+device)
	return nil
}

func (*fakeHost) CheckProxyNAT() error { return nil }

func (*fakeHost) ServerAt(string, netip.AddrPort) string { return "" }

// summary describes the rules as CONTAINER/DEVICE=LISTEN_PORT>TARGET_PORT, in order.
func (h *fakeHost) summary() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	var all []string
	for _, name := range slices.Sorted(maps.Keys(h.rules)) {
		all = append(all, name+"="+h.rules[name].ListenPorts.String()+">"+h.rules[name].TargetPorts.String())
	}
	return strings.Join(all, " ")
}

func (h *fakeHost) requireRules(t *testing.T, want string) {
	t.Helper()
	if got := h.summary(); got != want {
		t.Fatalf("the rules are %q, want %q", got, want)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// natDevices parses space-separated DEVICE=LISTEN_PORT>TARGET_PORT. The listen address is reserved for documentation.
func natDevices(t *testing.T, text string) map[string]Device {
	devices := map[string]Device{}
	for field := range strings.FieldsSeq(text) {
		name, ports, _ := strings.Cut(field, "=")
		listen, target, _ := strings.Cut(ports, ">")
		devices[name] = device(t, "nat=true listen=tcp:203.0.113.77:"+listen+" connect=tcp:0.0.0.0:"+target)
	}
	return devices
}

func everyDevice(string) bool { return true }

func apply(t *testing.T, m *Manager, container, devices string) error {
	return m.Apply(t.Context(), container, natDevices(t, devices), everyDevice, map[string]error{})
}

func TestApplyGivesAContainerExactlyItsDevices(t *testing.T) {
	h := newFakeHost(t)
	m, _ := h.run(t)
	must(t, apply(t, m, "c1", "a=8001>80 b=8002>80 c=8003>80"))
	h.requireRules(t, "c1/a=8001>80 c1/b=8002>80 c1/c=8003>80")

	must(t, apply(t, m, "c1", "a=8002>80 b=8001>81")) // the ports pass from one device to the other
	h.requireRules(t, "c1/a=8002>80 c1/b=8001>81")

	for range 2 {
		must(t, m.Remove(t.Context(), "c1"))
	}
	h.requireRules(t, "")
	if records, err := os.ReadDir(m.cfg.Dir); len(records) > 0 || err != nil {
		t.Errorf("records are left: %v, %v", records, err)
	}
}

func TestPortBelongsToOneContainer(t *testing.T) {
	h := newFakeHost(t)
	m, _ := h.run(t)
	must(t, apply(t, m, "c1", "a=8001>80"))
	same := natDevices(t, "b=8001>80")
	for _, err := range []error{m.Check("c2", same, everyDevice), apply(t, m, "c2", "b=8001>80")} {
		if !errors.Is(err, api.BadRequest) || !strings.Contains(err.Error(), "already in use by another proxy device") {
			t.Errorf("got %v", err)
		}
	}
	must(t, m.Check("c1", same, everyDevice))
	h.requireRules(t, "c1/a=8001>80")

	must(t, m.Remove(t.Context(), "c1"))
	must(t, apply(t, m, "c2", "b=8001>80"))
}

func TestCheckRefusesThePortOfAnotherProgram(t *testing.T) {
	m, _ := newFakeHost(t).run(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	devices := map[string]Device{"a": device(t, "listen=tcp:"+l.Addr().String())}
	if err := m.Check("c1", devices, everyDevice); !errors.Is(err, api.BadRequest) || !strings.Contains(err.Error(), "already in use") {
		t.Errorf("got %v", err)
	}
	must(t, m.Check("c1", devices, func(string) bool { return false }))
}

func TestFailedDeviceKeepsItsPreviousState(t *testing.T) {
	h := newFakeHost(t)
	m, _ := h.run(t)
	must(t, apply(t, m, "c1", "a=8001>80"))
	if err := apply(t, m, "c1", "a=8001>"+refusedPort); err == nil || !strings.HasPrefix(err.Error(), `Failed to start device "a"`) {
		t.Errorf("a required device: %v", err)
	}
	h.requireRules(t, "c1/a=8001>80")

	missing := map[string]error{}
	must(t, m.Apply(t.Context(), "c1", natDevices(t, "a=8001>"+refusedPort+" b=8002>80"), func(string) bool { return false }, missing))
	if len(missing) != 1 || missing["a"] == nil {
		t.Errorf("the missing devices are %v", missing)
	}
	h.requireRules(t, "c1/a=8001>80 c1/b=8002>80")
}

func TestStoppedContainerGetsNoDevice(t *testing.T) {
	h := newFakeHost(t)
	m, _ := h.run(t)
	if err := apply(t, m, "stopped", "a=8001>80"); !errors.Is(err, errNotRunning) {
		t.Errorf("got %v", err)
	}
	h.requireRules(t, "")
}

func TestDevicesEndWithTheirContainer(t *testing.T) {
	h := newFakeHost(t)
	m, _ := h.run(t)
	must(t, apply(t, m, "c1", "a=8001>80"))
	must(t, apply(t, m, "c2", "a=8002>80"))
	h.exit("c1")
	poll.Require(t, time.Minute, "the rules of c1 are removed", poll.True(func() bool { return !strings.Contains(h.summary(), "c1/") }))
	h.requireRules(t, "c2/a=8002>80")
}

func TestNextDaemonAdoptsTheDevicesOfRunningContainers(t *testing.T) {
	h := newFakeHost(t)
	m, stop := h.run(t)
	must(t, apply(t, m, "c1", "a=8001>80"))
	must(t, apply(t, m, "c2", "a=8002>80"))
	stop()
	h.requireRules(t, "c1/a=8001>80 c2/a=8002>80")

	h.exit("c1")
	for _, name := range []string{".new", "truncated"} { // as a crash leaves them
		must(t, os.WriteFile(m.recordPath("c2", name), []byte("{"), 0o600))
	}
	m, _ = h.run(t)
	must(t, m.Check("c3", natDevices(t, "a=8001>80"), everyDevice))
	if m.Check("c3", natDevices(t, "a=8002>80"), everyDevice) == nil {
		t.Error("the port of an adopted device is free")
	}
	h.requireRules(t, "c2/a=8002>80")
	if records, _ := filepath.Glob(m.recordPath("*", "*")); !slices.Equal(records, []string{m.recordPath("c2", "a")}) {
		t.Errorf("the records are %v", records)
	}
}

func TestOnlyLogsOfRelaysAreListedReadAndDeleted(t *testing.T) {
	m, _ := newFakeHost(t).run(t)
	must(t, apply(t, m, "c1", "active.1=8001>80"))
	must(t, os.MkdirAll(m.logPath("c1", ""), 0o700))
	for _, name := range []string{"lxc.log", "proxy.active.1.log", "proxy.old.log"} {
		must(t, os.WriteFile(m.logPath("c1", name), []byte("text"), 0o600))
	}
	for _, name := range []string{"lxc.log", "proxy./../lxc.log", "proxy.missing.log"} {
		if _, err := m.ReadLog("c1", name); !errors.Is(err, fs.ErrNotExist) || !errors.Is(m.DeleteLog("c1", name), fs.ErrNotExist) {
			t.Errorf("%s is taken for a relay's log", name)
		}
	}
	must(t, m.DeleteLog("c1", "proxy.old.log"))
	must(t, m.DeleteLog("c1", "proxy.active.1.log"))
	if names, err := m.Logs("c1"); !slices.Equal(names, []string{"proxy.active.1.log"}) || err != nil {
		t.Errorf("the logs are %v, %v", names, err)
	}
	if text, err := m.ReadLog("c1", "proxy.active.1.log"); len(text) > 0 || err != nil {
		t.Errorf("the log of a running device was not emptied: %q, %v", text, err)
	}
	if names, err := m.Logs("c2"); names != nil || err != nil {
		t.Errorf("a container without logs has %v, %v", names, err)
	}
}

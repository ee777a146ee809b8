package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"incusd/api"
)

// seen returns everything that the host has of a bridge.
func (m *Manager) seen(t *testing.T, n Network) string {
	t.Helper()
	var s strings.Builder
	links, err := retryDump(netlink.LinkList)
	must(t, err)
	names := map[int]string{}
	for _, l := range links {
		names[l.Attrs().Index] = l.Attrs().Name
	}
	for _, l := range links {
		a := l.Attrs()
		fmt.Fprintf(&s, "%s mtu=%d mac=%s master=%s alias=%s", a.Name, a.MTU, a.HardwareAddr, names[a.MasterIndex], a.Alias)
		addresses, err := addressesOf(l)
		must(t, err)
		for _, ip := range addresses {
			if !ip.IP.IsLinkLocalUnicast() {
				fmt.Fprintf(&s, " %s", ip.IPNet)
			}
		}
		s.WriteByte('\n')
	}
	s.WriteString(rules(t))
	servers, err := processesWith(m.leaseArg(n))
	must(t, err)
	for _, pid := range servers {
		args, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		must(t, err)
		fmt.Fprintf(&s, "%q\n", args)
	}
	files, err := filepath.Glob(m.dir(n) + "/*")
	must(t, err)
	nested, err := filepath.Glob(m.dir(n) + "/*/*")
	must(t, err)
	for _, file := range append(files, nested...) {
		info, err := os.Stat(file)
		must(t, err)
		if info.IsDir() || filepath.Base(file) == processFile || filepath.Base(file) == logFile {
			continue
		}
		content, err := os.ReadFile(file)
		must(t, err)
		fmt.Fprintf(&s, "%s: %q\n", file, content)
	}
	return s.String()
}

func needDNSMasq(t *testing.T) {
	t.Helper()
	needNamespace(t)
	if !hasDNSMasq() {
		t.Skip("dnsmasq is not installed")
	}
}

// readable makes a directory that the user nobody may enter.
func readable(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	must(t, os.Chmod(dir, 0o755))
	return dir
}

// pair makes two interfaces that are connected to each other.
func pair(t *testing.T, one, other string) {
	t.Helper()
	must(t, netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: one}, PeerName: other}))
	t.Cleanup(func() {
		if link, _ := find(one); link != nil {
			netlink.LinkDel(link)
		}
	})
}

func TestRefusedUpdateChangesNothing(t *testing.T) {
	needDNSMasq(t)
	m := newTestManager(t, readable(t), "c1")
	pair(t, "port0", "port1")
	pair(t, "other0", "other1")
	taken, err := linkByName("other0")
	must(t, err)
	must(t, netlink.AddrAdd(taken, parse(t, "10.91.0.1/24")))
	n := bridge("whole0", map[string]string{"ipv4.address": "10.90.0.1/24", "bridge.external_interfaces": "port0"})
	create(t, m, n)
	answers(t, "10.90.0.1") // this also sets lo up, which the comparison sees
	before := m.seen(t, n)
	for name, c := range map[string]struct {
		change map[string]string
		reason api.Reason
		says   string
	}{
		"option":    {map[string]string{"raw.dnsmasq": "no-such-option"}, api.ConfigInvalid, `bad option at line 1 of "raw.dnsmasq"`},
		"range":     {map[string]string{"raw.dnsmasq": "dhcp-range=10.90.0.9,1day"}, api.ConfigInvalid, "bad dhcp-range"},
		"address":   {map[string]string{"ipv4.address": "10.91.0.1/16"}, api.Conflict, `in use by the interface "other0"`},
		"interface": {map[string]string{"bridge.external_interfaces": "other0"}, api.ConfigInvalid, "Only unconfigured"},
		// This fails only in the last step.
		"user": {map[string]string{
			"raw.dnsmasq": "user=nobody-of-that-name", "ipv4.address": "10.92.0.1/24", "ipv4.nat": "false", "bridge.mtu": "1400",
			"bridge.hwaddr": "10:66:6a:00:00:01", "bridge.external_interfaces": "port1",
		}, "", "nobody-of-that-name"},
		"name": {map[string]string{"raw.dnsmasq": "user=nobody-of-that-name", "name": "whole1"}, "", "nobody-of-that-name"},
	} {
		next := bridge("whole0", map[string]string{"ipv4.address": "10.90.0.1/24", "bridge.external_interfaces": "port0"})
		for key, value := range c.change {
			next.Config[key] = value
		}
		if other := next.Config["name"]; other != "" {
			next.Name = other
		}
		err := m.Update(t.Context(), n, next)
		if err == nil || !strings.Contains(err.Error(), c.says) || c.reason != "" && !errors.Is(err, c.reason) {
			t.Errorf("%s: %v", name, err)
		}
		if after := m.seen(t, n); after != before {
			t.Errorf("%s: there was\n%s\nand there is\n%s", name, before, after)
		}
		answers(t, "10.90.0.1")
	}
}

func TestNetworkThatCannotBeServedIsNotMade(t *testing.T) {
	needDNSMasq(t)
	m := newTestManager(t, readable(t), "c1")
	n := bridge("never0", map[string]string{"ipv4.address": "10.93.0.1/24", "raw.dnsmasq": "no-such-option"})
	before := m.seen(t, n)
	if err := m.Check(t.Context(), n); !errors.Is(err, api.ConfigInvalid) {
		t.Errorf("check: %v", err)
	}
	if m.seen(t, n) != before {
		t.Error("the check changed something")
	}
	for _, raw := range []string{"no-such-option", "user=nobody-of-that-name"} {
		n.Config["raw.dnsmasq"] = raw
		if err := m.Create(t.Context(), n); err == nil {
			t.Errorf("%s: it was made", raw)
		}
		if after := m.seen(t, n); after != before {
			t.Errorf("%s: there was\n%s\nand there is\n%s", raw, before, after)
		}
	}
}

func TestServerThatEndsIsStartedAgainOrReported(t *testing.T) {
	needDNSMasq(t)
	m := newTestManager(t, readable(t), "c1")
	told := make(chan string, 100)
	m.cfg.OnHealthChange = func(id string) { told <- id }
	n := bridge("ends0", map[string]string{"ipv4.address": "10.94.0.1/24"})
	create(t, m, n)
	kill := func() {
		t.Helper()
		all, err := processesWith(m.leaseArg(n))
		must(t, err)
		if len(all) != 1 {
			t.Fatalf("%d servers", len(all))
		}
		must(t, stopProcess(all[0]))
	}
	kill()
	answers(t, "10.94.0.1")
	must(t, m.Start(t.Context(), n))
	if len(told) != 0 {
		t.Error("one end of the server was reported, though it was started again")
	}

	// The server cannot start again while its settings are invalid.
	raw := filepath.Join(m.dir(n), rawFile)
	must(t, os.WriteFile(raw, []byte("no-such-option\n"), 0o644))
	kill()
	await := func() {
		t.Helper()
		select {
		case id := <-told:
			if id != n.ID {
				t.Errorf("%q was reported", id)
			}
		case <-time.After(time.Minute):
			t.Fatal("nothing is reported")
		}
	}
	await()
	if err := m.Start(t.Context(), n); err == nil || !strings.Contains(err.Error(), "bad option at line 1") {
		t.Errorf("start: %v", err)
	}
	must(t, os.WriteFile(raw, nil, 0o644))
	await()
	must(t, m.Start(t.Context(), n))
	answers(t, "10.94.0.1")
}

func TestOtherKeysOfANetworkWithABrokenServerCanBeChanged(t *testing.T) {
	needDNSMasq(t)
	m := newTestManager(t, readable(t), "c1")
	told := 0
	m.cfg.OnHealthChange = func(string) { told++ }
	// An earlier version has accepted options that the server rejects.
	n := bridge("broken0", map[string]string{"ipv4.address": "10.98.0.1/24", "raw.dnsmasq": "no-such-option"})
	t.Cleanup(func() { _ = m.Delete(context.Background(), n) })
	if err := m.Start(t.Context(), n); !errors.As(err, new(DegradedError)) || !strings.Contains(err.Error(), `bad option at line 1 of "raw.dnsmasq"`) {
		t.Errorf("start: %v", err)
	}
	other := bridge("broken0", map[string]string{"ipv4.address": "10.98.0.1/24", "raw.dnsmasq": "no-such-option", "user.a": "b", "ipv4.nat": "false"})
	must(t, m.Update(t.Context(), n, other))
	if told != 1 {
		t.Errorf("told %d times that it is still broken", told)
	}
	worse := bridge("broken0", map[string]string{"ipv4.address": "10.98.0.1/24", "raw.dnsmasq": "no-other-option"})
	if err := m.Update(t.Context(), other, worse); !errors.Is(err, api.ConfigInvalid) {
		t.Errorf("worse: %v", err)
	}
	must(t, m.Update(t.Context(), other, bridge("broken0", map[string]string{"ipv4.address": "10.98.0.1/24"})))
	answers(t, "10.98.0.1")
}

func TestServerWaitsForPortsThatAnotherOneIsGivingUp(t *testing.T) {
	needDNSMasq(t)
	dir := readable(t)
	m := newTestManager(t, dir, "c1")
	n := bridge("busy0", map[string]string{"ipv4.address": "10.97.0.1/24"})
	create(t, m, n)
	must(t, m.Close())
	holder, err := net.ListenPacket("udp", "10.97.0.1:53")
	must(t, err)
	time.AfterFunc(2*bindInterval, func() { holder.Close() })
	must(t, newTestManager(t, dir, "c1").Start(t.Context(), n))

	other := bridge("busy1", map[string]string{"ipv4.address": "10.97.1.1/24", "raw.dnsmasq": "listen-address=10.97.0.1"})
	if err := m.Create(t.Context(), other); err == nil || !strings.Contains(err.Error(), "already in use") {
		t.Errorf("ports that are not given up: %v", err)
	}
}

// A container that stops deletes an interface, and dnsmasq may be listing the interfaces at that moment.
func TestServerIsStartedAgainIfAnInterfaceVanishedDuringItsStart(t *testing.T) {
	needDNSMasq(t)
	program, err := exec.LookPath("dnsmasq")
	must(t, err)
	bin := t.TempDir()
	failed := filepath.Join(bin, "failed")
	script := fmt.Sprintf(`#!/bin/sh
case "$*" in *--test*) ;; *--interface=churn0*)
	mkdir '%s' 2>/dev/null && echo "dnsmasq: failed to find list of interfaces: No such device" >&2 && exit 5
esac
exec '%s' "$@"
`, failed, program)
	must(t, os.WriteFile(filepath.Join(bin, "dnsmasq"), []byte(script), 0o700))
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))

	create(t, newTestManager(t, readable(t), "c1"), bridge("churn0", map[string]string{"ipv4.address": "10.97.2.1/24"}))
	answers(t, "10.97.2.1")
	if _, err := os.Stat(failed); err != nil {
		t.Errorf("the first start did not fail: %v", err)
	}
}

func TestPortMayComeLater(t *testing.T) {
	m := newTestManager(t, t.TempDir(), "c1")
	var reported []string
	m.cfg.OnHealthChange = func(id string) { reported = append(reported, id) }
	n := bridge("late0", map[string]string{"bridge.external_interfaces": "bond9, bond8", "ipv4.address": "none"})
	create(t, m, n)
	if len(reported) != 1 || reported[0] != n.ID {
		t.Errorf("told: %v", reported)
	}
	if err := m.Start(t.Context(), n); !errors.Is(err, api.Unavailable) || !strings.Contains(err.Error(), "bond9, bond8") {
		t.Errorf("start without it: %v", err)
	}
	pair(t, "bond9", "bond8")
	must(t, m.Start(t.Context(), n))
	for _, name := range []string{"bond8", "bond9"} {
		if port, err := linkByName(name); err != nil || !isPortOf(port, "late0") {
			t.Errorf("%s is no port, %v", name, err)
		}
	}
}

func TestRangeOutsideOfTheNetworkIsReported(t *testing.T) {
	m := newTestManager(t, t.TempDir(), "m1")
	told := 0
	m.cfg.OnHealthChange = func(string) { told++ }
	n := bridge("br0", map[string]string{"ipv4.dhcp.ranges": "10.77.0.5-10.77.0.9"})
	must(t, m.Create(t.Context(), n))
	must(t, m.Start(t.Context(), n))
	moved := bridge("br0", map[string]string{"ipv4.address": "10.78.0.1/24", "ipv4.dhcp.ranges": "10.77.0.5-10.77.0.9"})
	if told > 0 {
		t.Error("told of a range that is right")
	}
	must(t, m.Update(t.Context(), n, moved))
	if err := m.Start(t.Context(), moved); told == 0 || !errors.As(err, new(DegradedError)) || !strings.Contains(err.Error(), "10.77.0.5-10.77.0.9") {
		t.Errorf("told %d times: %v", told, err)
	}
}

// The test begins where a killed daemon has stopped: half of the bridge is changed.
func TestUpdateThatWasCutOffIsCompletedOrUndone(t *testing.T) {
	needDNSMasq(t)
	dir := readable(t)
	pair(t, "cut0", "cut1")
	before := bridge("cut", map[string]string{"ipv4.address": "10.95.0.1/24", "bridge.external_interfaces": "cut0"})
	next := bridge("cut", map[string]string{"ipv4.address": "10.96.0.1/24", "ipv4.nat": "false", "bridge.external_interfaces": "cut1", "bridge.mtu": "1400"})
	m := newTestManager(t, dir, "c1")
	create(t, m, before)
	wanted := map[string]string{"taken back": m.seen(t, before)}
	must(t, m.Update(t.Context(), before, next))
	wanted["completed"] = m.seen(t, next)
	for name, finish := range map[string]func(*Manager) error{
		"taken back": func(m *Manager) error { return m.Update(t.Context(), next, before) },
		"completed":  func(m *Manager) error { return m.Update(t.Context(), before, next) },
	} {
		must(t, m.Update(t.Context(), next, before))
		must(t, m.Close())
		// The killed daemon has done all but the last two steps, and its server still runs.
		link, err := linkByName("cut")
		must(t, err)
		half := normalized(next)
		must(t, setMTU(link, "1400"))
		must(t, setAddresses(link, half))
		_, err = m.attach(link, half)
		must(t, err)
		args, err := m.serverArgs(before)
		must(t, err)
		left := exec.Command("dnsmasq", append(args, "--conf-file=")...)
		must(t, left.Start())
		go left.Wait()

		m = newTestManager(t, dir, "c1")
		must(t, finish(m))
		if got := m.seen(t, next); got != wanted[name] {
			t.Errorf("%s: there should be\n%s\nand there is\n%s", name, wanted[name], got)
		}
		must(t, m.Update(t.Context(), next, next))
	}
	must(t, m.Delete(t.Context(), next))
}

package hosts

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"incusd/internal/host/fence"
	"incusd/internal/testenv/poll"
	"incusd/test/internal/servers"
)

// newFailoverManual is newManual for a page whose containers fail over.
func newFailoverManual(t *testing.T, page string) *manual {
	m := newManual(t, page)
	servers.NeedContainers(t)
	m.containers = true
	if err := fence.Check(); err != nil {
		t.Skipf("the kernel cannot load the fence: %v", err)
	}
	return m
}

// TestManualTutorial also requires that the site answers while each member reboots, and after a power cut of the application's
// server, which the page leaves out.
//
//test:long
func TestManualTutorial(t *testing.T) {
	m := newFailoverManual(t, "docs/tutorial.md")
	m.withHooks()
	m.replace["incus cluster reboot"] = "incus cluster reboot --settle 0"
	m.replace["rest:https://backup.example.org/cluster"] = m.on("client").serveREST().url
	m.replace["'...'"] = storageSecret
	first, client := m.on("server1"), m.on("client")
	requireFiveCommands(m)

	m.before["2. Launch the service"] = func() {
		m.repeatForThirdServer()
		for _, image := range []servers.StandIn{servers.MariaDB, servers.WordPress} {
			m.service(image.Name, image.Port, "", image.Page, image.Volume)
		}
		m.varies = []string{`server[123]`, backupIDPattern} // the cluster places the containers
	}
	m.before["curl"] = func() { client.await(servers.SetTitle, servers.Title) }

	var reboots atomic.Int32
	var stopHooks func()
	m.whileRebooting = func(h *host) {
		reboots.Add(1)
		if err := m.awaitSite(); err != nil {
			t.Errorf("while %s reboots: %v", h.name, err)
		}
	}
	m.before["4. Reboot the servers"] = func() {
		if m.memberOf("app") == m.memberOf("db") {
			t.Fatal("both containers are on one member, so the site does not need the overlay")
		}
		stopHooks = serveHooks(first, m.on("server2"), m.on("server3"))
	}

	var victim *host
	m.before["5. Cut the power"] = func() {
		stopHooks()
		if reboots.Load() != 3 {
			t.Fatalf("%d members have rebooted", reboots.Load())
		}
		victim = m.cutPowerOf("db")
	}
	m.before["incus replica diverged list"] = func() { victim.bootAfterPowerCut() }
	m.after = func() {
		m.cutPowerOf("app")
		m.must(m.awaitSite())
	}
	m.run()
}

// requireFiveCommands counts the commands that change something between the dialogues and the reboot.
func requireFiveCommands(m *manual) {
	var commands []string
	for _, s := range m.steps() {
		isSetup := s.heading == "2. Launch the service" || s.heading == "3. Back it up"
		if isSetup && s.command != "" && !observes.MatchString(s.command) {
			commands = append(commands, s.command)
		}
	}
	if len(commands) != 5 {
		m.t.Errorf("the page promises five commands, and has %q", commands)
	}
}

// repeatForThirdServer runs the steps of the page that join server2 again, for server3.
func (m *manual) repeatForThirdServer() {
	third := strings.NewReplacer("server2", "server3", "192.0.2.102", "192.0.2.103", "2 members", "3 members")
	for _, s := range m.steps() {
		if s.host != "server2" && !strings.Contains(s.command, "server2") {
			continue
		}
		s.host, s.command = third.Replace(s.host), third.Replace(s.command)
		s.output = strings.Split(third.Replace(strings.Join(s.output, "\n")), "\n")
		m.follow(s)
	}
}

// awaitSite waits until the tutorial's application answers at its address with the data of its database.
func (m *manual) awaitSite() error {
	return poll.Every(250*time.Millisecond, waitTimeout, func() error {
		if page, err := m.on("client").try("curl -s http://192.0.2.50/"); page != servers.Title {
			return fmt.Errorf("the site answers %q: %v", page, err)
		}
		return nil
	})
}

func (m *manual) memberOf(container string) *host {
	m.t.Helper()
	return m.on(m.on("server1").sh("incus list -f csv -c L ^"+container+"$", `^server\d$`))
}

// cutPowerOf waits until all replicated containers are protected, and then switches off the server of one.
func (m *manual) cutPowerOf(container string) *host {
	m.t.Helper()
	m.on("server1").await("incus replica list -f csv -c nf", `^(\w+,PROTECTED\n?)+$`)
	m.on("server1").awaitVoters()
	h := m.memberOf(container)
	m.powerOff(h)
	return h
}

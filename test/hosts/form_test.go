package hosts

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// form runs "incus cluster form" on several hosts at once, with the same input, and returns what each has printed.
func form(hosts []*host, input string, args ...string) (printed []string, errs []error) {
	printed, errs = make([]string, len(hosts)), make([]error, len(hosts))
	var running sync.WaitGroup
	for i, h := range hosts {
		running.Go(func() {
			out, problems, err := h.exec(input, "incus", append([]string{"cluster", "form", "--name", h.name}, args...)...)
			printed[i], errs[i] = out+problems, err
		})
	}
	running.Wait()
	return printed, errs
}

// three are three hosts without a cluster.
func (l *lab) three() []*host {
	return []*host{l.host("server1", "192.0.2.101"), l.host("server2", "192.0.2.102"), l.host("server3", "192.0.2.103")}
}

// members are the names of a host's cluster, in the order in which they came.
func (h *host) members() string {
	h.t.Helper()
	return strings.Join(strings.Fields(h.incus("cluster", "list", "-f", "csv", "-c", "n")), " ")
}

const together = `
initiator: server1
session_passphrase: maple orbit violin cactus
config: {user.site: here}
storage_pools: [{name: default, driver: dir}]
networks: [{name: incusbr0, type: bridge}]
profiles:
- name: default
  devices: {root: {type: disk, path: /, pool: default}}
systems:
- {name: server1, address: 192.0.2.101}
- {name: server2, address: 192.0.2.102}
- {name: server3}
`

func TestOneFileOnEveryServerMakesACluster(t *testing.T) {
	l := newLab(t)
	hosts := l.three()
	for range 2 { // the second run changes nothing, and succeeds
		printed, errs := form(hosts, together, "--preseed")
		for i, err := range errs {
			if err != nil {
				t.Fatalf("%s: %v\n%s", hosts[i].name, err, printed[i])
			}
		}
		for _, h := range hosts {
			if got := h.members(); got != "server1 server2 server3" && got != "server1 server3 server2" {
				t.Errorf("%s sees the members %s", h.name, got)
			}
			if !h.hasLink("incusbr0") {
				t.Errorf("%s has no bridge", h.name)
			}
		}
		if got := hosts[2].incus("storage", "show", "default"); !strings.Contains(got, "status: Created") {
			t.Errorf("the pool is\n%s", got)
		}
	}
}

func TestClusterIsFormedByHand(t *testing.T) {
	l := newLab(t)
	hosts := l.three()
	first := hosts[0].terminal("cluster", "form", "--name", "server1")
	first.expect("On the other servers, run:   incus cluster form \"")
	words := first.until("\"")
	var guests []*terminal
	for _, h := range hosts[1:] {
		guests = append(guests, h.terminal("cluster", "form", "--name", h.name, strings.ToUpper(words)))
		first.expect("[x] " + h.name)
	}
	first.answer("", "server3")
	first.answer("[ ] server3", "")
	first.answer("new local storage pool?", "yes")
	first.answer("Name of the storage backend", "dir")
	first.answer("Where should this storage pool store its data?", "")
	first.answer("new remote storage pool?", "")
	first.answer("new local network bridge?", "yes")
	first.answer("new bridge be called?", "")
	first.answer("What IPv4 address", "")
	first.answer("What IPv6 address", "none")
	first.answer("Connect the bridge across all servers?", "yes")
	first.expect("server2: is a member")
	if err := first.end(); err != nil {
		t.Errorf("server1: %v\n%s", err, first.text())
	}
	guests[0].expect("This server is a member of the cluster, as server2.")
	if err := guests[0].end(); err != nil {
		t.Errorf("server2: %v", err)
	}
	guests[1].expect("nothing was changed") // its mark was taken away
	if err := guests[1].end(); err == nil {
		t.Error("server3 was not admitted, and its command has succeeded")
	}
	if got := hosts[1].members(); got != "server1 server2" {
		t.Errorf("the members are %s", got)
	}
	hosts[1].await("bridge fdb", "dst fd") // in the mesh
}

func TestFormAcceptsAnswersThatEndBeforeTheOverlayQuestion(t *testing.T) {
	h := newLab(t).host("server1", "192.0.2.101")
	h.feed("\nno\nno\nyes\nbr0\nnone\nnone\n", "cluster", "form", "--name", "server1")
	h.sh("incus network get br0 bridge.mode; incus cluster list -f csv -c n", "^server1$")
}

func TestOneServerThatFailsKeepsNoOtherOut(t *testing.T) {
	l := newLab(t)
	hosts := l.three()
	file := strings.Replace(together, "- {name: server3}", "- {name: server3, member_config: [{entity: storage-pool, name: default, key: source, value: /nowhere/at/all}]}", 1)
	printed, errs := form(hosts, file, "--preseed")
	if errs[1] != nil {
		t.Errorf("server2: %v\n%s", errs[1], printed[1])
	}
	for _, i := range []int{0, 2} {
		if !errors.As(errs[i], new(*exec.ExitError)) || !strings.Contains(printed[i], "/nowhere/at/all") {
			t.Errorf("%s: %v\n%s", hosts[i].name, errs[i], printed[i])
		}
	}
	if !strings.Contains(printed[0], "incus cluster form --expect server3") {
		t.Errorf("nobody says how server3 is added:\n%s", printed[0])
	}
	if got := hosts[0].members(); got != "server1 server2" {
		t.Errorf("the members are %s", got)
	}
	// The cause is mended, and the same command given again.
	printed, errs = form(hosts, together, "--preseed")
	for i, err := range errs {
		if err != nil {
			t.Errorf("%s: %v\n%s", hosts[i].name, err, printed[i])
		}
	}
	if got := hosts[0].members(); got != "server1 server2 server3" {
		t.Errorf("the members are %s", got)
	}
}

func TestServersThatWaitLearnThatTheFirstHasEnded(t *testing.T) {
	l := newLab(t)
	one, two := l.host("server1", "192.0.2.101"), l.host("server2", "192.0.2.102")
	first := one.terminal("cluster", "form", "--name", "server1")
	first.expect("On the other servers, run:   incus cluster form \"")
	words := first.until("\"")
	guest := two.terminal("cluster", "form", "--name", "server2", words)
	first.expect("[x] server2")
	if err := syscall.Kill(first.pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	guest.expect("has ended; this server was not admitted, and nothing was changed")
	if err := guest.end(); err == nil {
		t.Error("server2 was not admitted, and its command has succeeded")
	}
	if out := one.refused("", "cluster", "list"); !strings.Contains(out, "isn't part of a cluster") {
		t.Errorf("server1: %s", out)
	}
	// Once more, now with a script.
	script := one.terminal("cluster", "form", "--name", "server1", "--expect", "server2", "--quiet")
	var again string
	l.eventually("the script prints the passphrase", func() error {
		if again = strings.TrimSpace(script.text()); len(strings.Fields(again)) != 4 {
			return fmt.Errorf("%q", again)
		}
		return nil
	})
	two.incus("cluster", "form", "--name", "server2", again)
	if err := script.end(); err != nil {
		t.Errorf("the script: %v\n%s", err, script.text())
	}
	if got := strings.TrimSpace(script.text()); got != again {
		t.Errorf("the script printed more than the passphrase: %q", got)
	}
	if got := two.members(); got != "server1 server2" {
		t.Errorf("the members are %s", got)
	}
}

func TestSeveralServersJoinAClusterThatExists(t *testing.T) {
	l := newLab(t)
	hosts := l.three()
	own := func(h *host) string {
		folder := filepath.Join(l.dir, h.name+"-data")
		l.must(os.Mkdir(folder, 0o711))
		return folder
	}
	hosts[0].feed("config: {core.https_address: 192.0.2.101}\ncluster: {server_name: server1, enabled: true}\nstorage_pools: [{name: data, driver: dir, config: {source: "+own(hosts[0])+"}}]", "admin", "init", "--preseed")
	first := hosts[0].terminal("cluster", "form")
	first.expect("On the other servers, run:   incus cluster form \"")
	words := first.until("\"")
	var guests []*terminal
	for _, h := range hosts[1:] {
		guests = append(guests, h.terminal("cluster", "form", "--name", h.name, words))
		first.expect("[x] " + h.name)
	}
	first.answer("", "")
	for _, h := range hosts[1:] {
		first.answer(h.name+": source of the storage pool \"data\"", own(h))
	}
	for _, at := range append(guests, first) {
		if err := at.end(); err != nil {
			t.Errorf("%s: %v\n%s", at.host.name, err, at.text())
		}
	}
	if got := len(strings.Fields(hosts[2].members())); got != 3 {
		t.Errorf("there are %d members", got)
	}
	if got := hosts[1].incus("storage", "show", "data", "--target", "server3"); !strings.Contains(got, "server3-data") {
		t.Errorf("on server3 the pool is\n%s", got)
	}
}

// Two sessions are open in one network, by IPv6. Each server finds the one whose passphrase it has.
func TestSessionsOfOneNetworkDoNotMix(t *testing.T) {
	l := newLab(t)
	hosts := append(l.three(), l.host("server4", "192.0.2.104"))
	for i, h := range hosts {
		eth0, err := h.links.LinkByName("eth0")
		l.must(err)
		address, err := netlink.ParseAddr(fmt.Sprintf("2001:db8::%d/64", i+1))
		l.must(err)
		address.Flags = unix.IFA_F_NODAD // which waits a second or two
		l.must(h.links.AddrAdd(eth0, address))
	}
	file := func(first, second, words string) string {
		return fmt.Sprintf("{initiator: %s, lookup_subnet: '2001:db8::/64', session_passphrase: %s, systems: [{name: %s}, {name: %s}]}", first, words, first, second)
	}
	files := []string{file("server1", "server3", "one"), file("server2", "server4", "two")}
	var forming sync.WaitGroup
	for i := range files {
		forming.Go(func() {
			printed, errs := form([]*host{hosts[i], hosts[i+2]}, files[i], "--preseed")
			if err := errors.Join(errs...); err != nil {
				t.Errorf("%v\n%s", err, strings.Join(printed, "\n"))
			}
		})
	}
	forming.Wait()
	for i, want := range []string{"server1 server3", "server2 server4"} {
		if got := hosts[i+2].members(); got != want {
			t.Errorf("%s has the members %s", hosts[i+2].name, got)
		}
	}
	if got := hosts[2].incus("cluster", "list", "-f", "csv", "-c", "u"); !strings.Contains(got, "https://[2001:db8::3]:8443") {
		t.Errorf("the members are at\n%s", got)
	}
}

func TestRefusalsOfFormingNameTheCause(t *testing.T) {
	l := newLab(t)
	one, two := l.host("server1", "192.0.2.101"), l.host("server2", "192.0.2.102")
	if out := two.refused("", "cluster", "form", "--timeout", "2s", "maple orbit violin cactus"); !strings.Contains(out, "No session was found") || !strings.Contains(out, "--initiator-address") {
		t.Errorf("without a session: %s", out)
	}
	first := one.terminal("cluster", "form", "--name", "server1")
	first.expect("On the other servers, run:   incus cluster form \"")
	words := first.until("\"")
	wrong := strings.Replace(words, strings.Fields(words)[0], "xyzzy", 1)
	if out := two.refused("", "cluster", "form", "--initiator-address", "192.0.2.101", wrong); !strings.Contains(out, `generated passphrases never contain the word "xyzzy"`) {
		t.Errorf("with a mistyped word: %s", out)
	}
	first.expect("a server at 192.0.2.102 tried a wrong passphrase")
	first.interrupt()
	if err := first.end(); err == nil {
		t.Error("Ctrl-C was a success")
	}
	if out := two.refused("{initiator: server1, session_passphrase: x, ovn_underlay_ip: 10.0.0.1, systems: [{name: server2}]}", "cluster", "form", "--preseed"); !strings.Contains(out, `unknown key "ovn_underlay_ip"`) {
		t.Errorf("a key that means nothing here: %s", out)
	}
	if out := two.refused(together, "cluster", "form", "--name", "other", "--preseed"); !strings.Contains(out, "not among the systems of the file: server1, server2, server3") {
		t.Errorf("a server that is not in the file: %s", out)
	}
}

// Whatever dies at whatever step: the same command, given again on both servers, makes the cluster.
//
//test:long
func TestFormingThatIsCutOffGoesOnOrBeginsAnew(t *testing.T) {
	file := strings.Replace(together, "- {name: server3}\n", "", 1)
	steps := []string{
		"server1 forms the cluster", "server2: Running preflight checks", "server2: Receiving the cluster's state", "server2: Creating storage pools", "server2: Becoming a member",
	}
	command := func(t *testing.T, at *terminal) {
		if err := syscall.Kill(at.pid, syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
			t.Error(err)
		}
	}
	for i, step := range steps {
		for j, victim := range []string{"command of server1", "command of server2", "daemon of server1", "daemon of server2"} {
			if os.Getenv("FORM_ALL") == "" && (i+j)%2 == 1 {
				continue // make failures takes all
			}
			t.Run(step+", "+victim, func(t *testing.T) {
				l := newLab(t)
				hosts := []*host{l.host("server1", "192.0.2.101"), l.host("server2", "192.0.2.102")}
				name := filepath.Join(l.dir, "cluster.yaml")
				l.must(os.WriteFile(name, []byte(file), 0o600))
				var running []*terminal
				for _, h := range hosts {
					running = append(running, h.terminal("cluster", "form", "--name", h.name, "--preseed", name))
				}
				running[0].expect(step)
				if strings.HasPrefix(victim, "command") {
					command(t, running[j%2])
				} else {
					hosts[j%2].kill()
				}
				for _, r := range running {
					command(t, r)
					_ = r.end() // however it ends
				}
				if hosts[j%2].daemon == nil {
					hosts[j%2].start()
				}
				printed, errs := form(hosts, file, "--preseed")
				for i, err := range errs {
					if err != nil {
						t.Errorf("%s: %v\n%s", hosts[i].name, err, printed[i])
					}
				}
				if got := hosts[1].members(); got != "server1 server2" {
					t.Errorf("the members are %s", got)
				}
			})
		}
	}
}

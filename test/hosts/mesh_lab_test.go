package hosts

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/host/fence"
	"incusd/test/internal/servers"
)

// A meshLab is a cluster with the overlay net0, whose members are anywhere on an internet.
type meshLab struct {
	*internet
	// faults has the methods that partition hosts and cut their power.
	faults *failoverLab
	// members begins with the member on which the lab runs its commands.
	members []*host
	began   time.Time
}

// bootstrap forms a cluster of one server, and then runs a script there.
func (i *internet) bootstrap(first *host, script string) *meshLab {
	i.t.Helper()
	l := &meshLab{internet: i, faults: &failoverLab{lab: i.lab}, began: time.Now()}
	l.add(first)
	first.sh(fmt.Sprintf(`incus config set core.https_address=%s; incus cluster enable %s
		incus storage create local dir; incus profile device add default root disk path=/ pool=local
		%s ipv6.nat=true; incus profile device add default eth0 nic network=net0
		%s`, first.address, first.name, createOverlay, script), "")
	return l
}

const (
	enableMesh = "incus config set cluster.mesh=true"
	clearText  = "incus config set cluster.mesh=false"
)

// step logs the beginning of a part of a scenario.
func (l *meshLab) step(name string) {
	l.t.Helper()
	l.t.Logf("%3.0f s, %s: %s", time.Since(l.began).Seconds(), clock(time.Now()), name)
}

// invite returns a join token. flags are those of incus cluster add.
func (l *meshLab) invite(h *host, flags string) string {
	l.t.Helper()
	return l.members[0].sh("incus cluster add -q "+h.name+" "+flags, "")
}

// join adds a server to the cluster with nothing but a token.
func (l *meshLab) join(h *host, flags string) {
	l.t.Helper()
	l.joinWith(h, l.invite(h, flags), h.address)
}

func (l *meshLab) joinWith(h *host, token, address string) {
	l.t.Helper()
	h.sh(joinScript(token, address, ""), "")
	l.add(h)
}

// add lists a new member. The test ends with a power cut, which also kills the containers of a broken cluster.
func (l *meshLab) add(h *host) {
	l.members = append(l.members, h)
	l.t.Cleanup(func() { l.cutPower(h) })
}

// forget drops a former member from the lab's list.
func (l *meshLab) forget(h *host) {
	l.members = slices.DeleteFunc(l.members, func(m *host) bool { return m == h })
}

// mesh returns the members of the mesh by name, as the host reports them.
func (h *host) mesh() (map[string]api.MeshMember, error) {
	output, err := h.try("incus query /1.0/cluster/mesh")
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, output)
	}
	var mesh api.ClusterMesh
	if err := json.Unmarshal([]byte(output), &mesh); err != nil {
		return nil, err
	}
	byName := map[string]api.MeshMember{}
	for _, m := range mesh.Members {
		byName[m.Name] = m
	}
	return byName, nil
}

// awaitMesh waits until the mesh has exactly the lab's members, all of its links are up, and no key is about to change.
func (l *meshLab) awaitMesh() (mesh map[string]api.MeshMember) {
	l.t.Helper()
	l.eventually("all links of the mesh are up", func() (err error) {
		if mesh, err = l.members[0].mesh(); err != nil {
			return err
		}
		for _, h := range l.members {
			m := mesh[h.name]
			isDown := slices.ContainsFunc(m.Links, func(link api.MeshLink) bool { return !link.Up })
			if len(mesh) != len(l.members) || len(m.Links) != len(mesh)-1 || isDown || m.Problem != "" || m.Rotation != "" {
				return fmt.Errorf("the mesh is %+v", mesh)
			}
		}
		return nil
	})
	return mesh
}

// awaitRecovery waits until the mesh is up and each member accepts a write, and logs how long that took.
func (l *meshLab) awaitRecovery(from string) {
	l.t.Helper()
	began := time.Now()
	for _, h := range l.members {
		h.await(fmt.Sprintf("incus config set user.probe=%s%d && echo written", h.name, began.UnixNano()), "written$")
	}
	l.awaitMesh()
	l.t.Logf("the recovery from %s took %s", from, time.Since(began).Round(100*time.Millisecond))
}

// awaitNewKeys waits until no member has the key that it had before.
func (l *meshLab) awaitNewKeys(before map[string]api.MeshMember) {
	l.t.Helper()
	l.eventually("all members have new keys", func() error {
		mesh, err := l.members[0].mesh()
		for name, m := range mesh {
			if m.PublicKey == before[name].PublicKey {
				err = errors.Join(err, fmt.Errorf("%s has its old key: %s", name, m.Rotation))
			}
		}
		return err
	})
	l.awaitMesh()
}

// launch starts a container on a member.
func (l *meshLab) launch(name string, on *host) {
	l.t.Helper()
	servers.NeedContainers(l.t)
	if l.members[0].incus("image", "list", "-f", "csv") == "" {
		on.incus("image", "import", "--alias", "tiny", servers.TinyImage(l.t))
	}
	on.incus("launch", "tiny", name, "--target", on.name)
}

// container returns the network namespace of a running container, once it has an address.
func (l *meshLab) container(name string, on *host) *site {
	l.t.Helper()
	address := on.addressOf(name)
	return &site{name: name, ns: on.siteOf(name).ns, addresses: []string{address}}
}

func (h *host) asSite() *site { return &site{name: h.name, ns: h.ns} }

// cutPower kills all processes of a host, and discards the kernel state of its network. Its peers get no answer afterwards.
func (l *meshLab) cutPower(h *host) {
	l.t.Helper()
	l.faults.isolate(h)
	h.kill()
	h.endWireGuard()
	l.eventually("the processes of "+h.name+" have exited", func() error {
		if left := (&machine{host: h}).killAll(); len(left) > 0 {
			return fmt.Errorf("%v have not", left)
		}
		return nil
	})
	l.must(removeCgroups(h.state))
	h.sh(`for link in $(ip -o link | cut -d' ' -f2 | cut -d@ -f1 | tr -d : | grep -vxE 'lo|eth0'); do ip link delete $link || true; done
		ip -6 route flush type unreachable`, "")
}

// powerOn starts hosts after cutPower, and waits until they have a quorum.
func (l *meshLab) powerOn(hosts ...*host) {
	l.t.Helper()
	for _, h := range hosts {
		h.sh("nft flush ruleset", "")
		h.spawn()
	}
	for _, h := range hosts {
		l.must(h.daemon.AwaitReady(waitTimeout))
	}
}

// restartAll cuts the power of all members and routers, and waits until the cluster has recovered.
func (l *meshLab) restartAll() {
	l.t.Helper()
	l.step("restart of all members")
	for _, h := range l.members {
		l.cutPower(h)
	}
	for _, n := range l.lans {
		n.forgetConnections()
	}
	began := time.Now()
	l.powerOn(l.members...)
	l.t.Logf("all members were ready after %s", time.Since(began).Round(100*time.Millisecond))
	l.awaitRecovery("the restart")
}

// failOver protects a new container db, cuts the power of its owner, and requires that the holder takes over.
func (l *meshLab) failOver(owner, holder *host) {
	l.t.Helper()
	if err := fence.Check(); err != nil {
		l.t.Skipf("the kernel cannot load the fence: %v", err)
	}
	l.step("failover from " + owner.name + " to " + holder.name)
	holder.awaitVoters()
	// A failure just as the first container becomes protected counts as a power failure of all members, which has a grace period.
	holder.incus("config", "set", chaosFailoverTimeout, "cluster.failover_grace=0")
	l.launch("db", owner)
	address := owner.addressOf("db")
	ping := "busybox ping -c1 -w1 -s 3000 " + address
	holder.await(ping, " 0% packet loss")
	owner.sh(`incus exec db -- sh -c 'echo replicated >/data'
		incus config set db replication.interval=1m replication.failover=auto replication.target=`+holder.name, "")
	holder.await("incus replica list -f csv -c nf", "db,PROTECTED")
	l.cutPower(owner)
	holder.await("incus replica list -f csv -c no", "db,"+holder.name)
	holder.await("incus exec db -- cat /data", "^replicated$")
	holder.await(ping, " 0% packet loss")
}

// wireGuardPID returns the host's wireguard-go process; 0 if it has none.
func (h *host) wireGuardPID() int {
	link := h.meshLink()
	if link == nil {
		return 0
	}
	names, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	for _, name := range names {
		args, _ := os.ReadFile(name) // the process may have exited
		if text := string(args); strings.Contains(text, "wireguard-go\x00") && strings.Contains(text, link.Attrs().Name) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(name)))
			return pid
		}
	}
	return 0
}

// requireNoMesh waits until the hosts have no interface and no firewall rule of the mesh.
func requireNoMesh(hosts ...*host) {
	hosts[0].t.Helper()
	for _, h := range hosts {
		h.await("(ip link; nft list ruleset) | grep -c iwg", "^0$")
	}
}

package hosts

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"incusd/internal/testenv/registry"
	"incusd/test/internal/servers"
)

const registryURL = "https://192.0.2.1:5000"

// An ociLab has Debian's docker-registry on the machine outside. The system's certificates of all hosts include the registry's.
type ociLab struct {
	*lab
	registry.Pusher
	client       *host
	stopRegistry func()
}

// needDebianImages skips the tests that pull a whole system, except in make test-oci.
func needDebianImages(t *testing.T) {
	if os.Getenv("OCI_ALL") == "" {
		t.Skip("run make test-oci")
	}
}

func newOCILab(t *testing.T) *ociLab {
	servers.NeedContainers(t)
	servers.Need(t, "busybox", "dnsmasq", "nft")
	l := &ociLab{lab: newLab(t)}
	l.must(os.Chmod(l.dir, 0o711)) // dnsmasq drops its privileges
	debian := registry.NewDebian(t, "tcp", "192.0.2.1:5000", "192.0.2.1:5000")
	l.env = []string{"SSL_CERT_FILE=" + debian.CertificateFile, sharedCPUs}
	l.client = l.outside()
	ctx, cancel := context.WithCancel(t.Context())
	server := l.client.command(ctx, debian.Command[0], debian.Command[1:]...)
	l.must(l.client.launch(server))
	l.stopRegistry = func() {
		cancel()
		_ = server.Wait() // it was killed
	}
	t.Cleanup(l.stopRegistry)
	l.Pusher = debian.Pusher(t, func(ctx context.Context, network, address string) (conn net.Conn, err error) {
		err = l.client.site().do(func() error {
			conn, err = new(net.Dialer).DialContext(ctx, network, address)
			return err
		})
		return conn, err
	})
	return l
}

// firstMember returns a cluster of one with a pool, the overlay br0 and the remote reg, which has the credentials.
func (l *ociLab) firstMember(name string) *host {
	h := l.host(name, "192.0.2.101")
	h.sh(`incus config set core.https_address=192.0.2.101; incus cluster enable `+name+`; incus storage create local dir
		incus network create br0 bridge.mode=overlay ipv4.address=10.9.0.1/24 ipv6.address=none
		incus profile device add default root disk path=/ pool=local; incus profile device add default eth0 nic network=br0 name=eth0`, "")
	h.incus("remote", "add", "reg", registry.WithCredentials(registryURL, registry.Password), "--protocol", "oci")
	return h
}

// long runs a script that unpacks a whole system, which can take longer than waitTimeout on a busy host.
func (h *host) long(script string) {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(h.t.Context(), 5*waitTimeout)
	defer cancel()
	cmd := h.command(ctx, "sh", "-ec", script)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = h.t.Output(), h.t.Output(), time.Second
	h.must(h.launch(cmd))
	if err := cmd.Wait(); err != nil {
		h.t.Fatalf("%s: %v", script, err)
	}
}

// requireNoPassword searches what a server shows and what it has logged.
func (h *host) requireNoPassword() {
	h.t.Helper()
	shown := h.sh(`incus remote list; incus query '/1.0/images?recursion=1'; incus query '/1.0/instances?recursion=1'
		incus query '/1.0/operations?recursion=1'; incus project show default; incus cluster log --format json; cat `+h.state+".log", "")
	if secret, _, _ := strings.Cut(registry.Password, "/"); strings.Contains(shown, secret) {
		h.t.Errorf("the password appears in:\n%s", shown)
	}
}

func TestOCIUpdateAsksTheRegistryWithinTheRulesOfTheProject(t *testing.T) {
	l := newOCILab(t)
	push := func(version string) {
		l.Push(t, "app:latest", registry.Busybox(t, registry.Config{
			Cmd: []string{"sleep", "1000"}, Env: []string{"VERSION=" + version}, User: "app",
			Healthcheck: &registry.Healthcheck{Test: []string{"CMD-SHELL", "test $HOME = /home/app"}},
		}))
	}
	h := l.host("server1", "192.0.2.101")
	h.incus("remote", "add", "reg", registry.WithCredentials(registryURL, registry.Password), "--protocol", "oci")
	refused := func(want string) {
		t.Helper()
		if said := h.refused("", "update", "app"); !strings.Contains(said, want) {
			t.Errorf("got %s, want %s", said, want)
		}
	}
	const describe = "incus exec app -- sh -c 'echo $VERSION $HOME'; incus snapshot list app -f csv -c n"

	push("1")
	t.Cleanup(func() { _, _ = h.try("incus delete --force app") })
	h.sh(`incus storage create local dir; incus project create shop -c restricted=true; incus project switch shop
		incus profile device add default root disk path=/ pool=local; incus launch reg:app app`, "")
	pid := h.incus("list", "app", "-f", "csv", "-c", "p")
	refused("no credentials were sent") // the credentials of the launch were not stored
	h.incus("project", "set", "shop", "images.registry.lab.server="+registryURL,
		"images.registry.lab.username="+registry.Username, "images.registry.lab.password="+registry.Password)
	h.sh("incus update app 2>&1", "app is up to date")

	push("2")
	h.incus("project", "set", "shop", "restricted.images.servers=images.example")
	refused("isn't allowed in this project")
	h.incus("project", "unset", "shop", "restricted.images.servers")
	refused("doesn't allow for snapshot creation")
	h.sh(describe, "^1 /root$")
	if now := h.incus("list", "app", "-f", "csv", "-c", "p"); now != pid {
		t.Error("a refused update has restarted the container")
	}
	h.sh("incus project set shop restricted.snapshots=allow; incus update app 2>&1", "app was updated")
	h.sh(describe, "^2 /root\nupdate0$")

	push("3")
	h.sh("incus image list -f csv -c F | xargs incus image delete; incus update app 2>&1", "app was updated")
	h.sh(describe, "^3 /root\nupdate0\nupdate1$")
}

func TestOCILookAlikesOfPopularImages(t *testing.T) {
	needDebianImages(t)
	for _, like := range registry.LookAlikes(t) {
		t.Run(like.Name, func(t *testing.T) {
			l := newOCILab(t)
			l.Push(t, like.Name+":latest", like.Image)
			h := l.firstMember("server1")
			t.Cleanup(func() {
				if log, _ := h.try("incus console c --show-log --tail 30; incus delete --force c"); t.Failed() {
					t.Log(log)
				}
			})
			h.long("incus launch -q reg:" + like.Name + " c " + like.Flags)
			for _, step := range like.Steps {
				if step.Repeat {
					h.await(step.Script, step.Want)
				} else {
					h.sh(step.Script, step.Want)
				}
			}
		})
	}
}

func TestOCINginxRunsWithBothClients(t *testing.T) {
	needDebianImages(t)
	l := newOCILab(t)
	l.Push(t, "nginx:1", registry.Nginx(t, registry.Whole))
	h := l.firstMember("server1")
	t.Cleanup(func() { _, _ = h.try("incus list -f csv -c n | xargs -r incus delete --force") })
	theirs := servers.IncusClientDir(t) + "/incus"
	h.long(theirs + " image copy reg:nginx:1 local:")
	for name, client := range map[string]string{"ours": "incus", "theirs": theirs} {
		h.long(client + " launch reg:nginx:1 " + name)
		h.sh(client+" list -f csv -c st "+name, `RUNNING,CONTAINER \(APP\)`)
		h.await("timeout 5 busybox wget -qO- http://"+h.addressOf(name), "Welcome to nginx")
		h.await(client+" console --show-log "+name, `"GET / HTTP/1.1" 200`)
		h.sh("incus exec "+name+" -- sh -c 'stat -c %U /proc/$(cat /tmp/nginx.pid)'", "^www-data$")
		h.sh(fmt.Sprintf("%[1]s stop %[2]s --timeout 30; %[1]s console --show-log %[2]s", client, name), "SIGQUIT")
		h.long(fmt.Sprintf("%[1]s rebuild reg:nginx:1 %[2]s; %[1]s start %[2]s", client, name))
		h.await("timeout 5 busybox wget -qO- http://"+h.addressOf(name), "Welcome to nginx")
	}
	h.sh("incus image list -f csv -c d; incus image info reg:nginx:1", `^192.0.2.1:5000/nginx:1 \(OCI\)\nFingerprint`)
	h.requireNoPassword()
}

func TestOCIPostgreSQLSurvivesItsServerWithoutTheRegistry(t *testing.T) {
	needDebianImages(t)
	l := newOCILab(t)
	l.Push(t, "postgresql:1", registry.PostgreSQL(t, registry.Whole))
	storage := l.client.serveREST()
	f := &failoverLab{lab: l.lab, owner: l.firstMember("owner"), holder: l.host("holder", "192.0.2.102"), third: l.host("third", "192.0.2.103")}
	f.holder.joinLab(f.owner)
	f.third.joinLab(f.owner)
	t.Cleanup(f.cleanUp)
	query := func(sql string) string { return `incus exec db -- psql -U postgres -h 127.0.0.1 -Atc "` + sql + `"` }

	f.owner.incus("project", "set", "default", "images.registry.lab.server="+registryURL,
		"images.registry.lab.username="+registry.Username, "images.registry.lab.password="+registry.Password)
	f.owner.long(`incus config set cluster.images_minimal_replica=1; incus remote set-urls reg ` + registryURL + `
		incus storage volume create local data --target owner; incus create reg:postgresql:1 db --target owner
		incus storage volume attach local data db ` + registry.PostgreSQLData + `; incus start db`)
	l.stopRegistry()
	f.owner.await(query("SELECT 1"), "^1$")
	f.owner.sh(query("CREATE TABLE orders AS SELECT 'first' AS name"), "")
	f.owner.incus("config", "set", "db", "replication.interval=1m", "replication.target=holder", "replication.failover=auto")
	f.holder.await("incus replica list -f csv -c n", "db")
	f.holder.long("incus replica sync db || true") // the first round
	f.awaitProtected()
	f.holder.awaitVoters()
	f.owner.requireNoPassword()
	address := f.owner.addressOf("db")

	f.powerOff(f.owner) // which has the only copy of the image
	f.holder.await("incus list db -f csv -c sL", "^RUNNING,holder$")
	f.holder.await(query("SELECT name FROM orders"), "^first$")
	if got := f.holder.addressOf("db"); got != address {
		t.Errorf("the address has changed from %s to %s", address, got)
	}

	f.holder.sh(query("INSERT INTO orders VALUES ('second')"), "")
	f.powerOn(f.owner)
	f.holder.incus(storage.addCommand(l.client.state + "/kit.txt")...)
	f.holder.long("incus config unset db replication.failover; incus config set db backups.repository=offsite; incus backup create db")
	f.holder.sh(`incus image list -f csv -c F | xargs incus image delete
		incus delete --force db; incus storage volume delete local data --target holder`, "")
	f.holder.long("incus backup restore db")
	f.holder.await(query("SELECT name FROM orders"), "^first\nsecond$")
}

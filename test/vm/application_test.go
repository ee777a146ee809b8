//go:build vm

package vm

import (
	"context"
	"fmt"
	"net"
	"os"
	"testing"

	"incusd/internal/testenv/registry"
	"incusd/test/internal/servers"
)

const (
	// registryHost is on the guest's loopback interface.
	registryHost = "127.0.0.1:5000"
	// denials prints and forgets what AppArmor has denied.
	denials = `dmesg --read-clear | grep 'apparmor="DENIED"' || true`
	// addressOfC is the IPv4 address of the container c, as a word of a script.
	addressOfC = `"$(incus list c -f csv -c 4 | cut -d' ' -f1)"`
)

// serveRegistry runs Debian's docker-registry in the guest, and adds the remote "reg". The project has the credentials. The images
// are pushed on the host, which is much faster, and the guest reads the registry's files from /share.
func (g *guest) serveRegistry(images map[string]registry.Image) {
	t := g.t
	t.Helper()
	socket := t.TempDir() + "/socket"
	debian := registry.NewDebian(t, "unix", socket, registryHost)
	servers.Background(t, nil, debian.Command[0], debian.Command[1:]...)
	pusher := debian.Pusher(t, func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	})
	for name, image := range images {
		pusher.Push(t, name, image)
	}
	dir := shared("registry")
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	servers.Must(t, "", nil, "cp", "-r", debian.Dir, dir)
	servers.Must(t, dir, nil, "cp", debian.Command[0], "docker-registry")
	servers.Must(t, dir, nil, "sed", "-i", "config.yml",
		"-e", "s|"+socket+"|"+registryHost+"|", "-e", "s|net: unix|net: tcp|", "-e", "s|"+debian.Dir+"|/share/registry|g")

	t.Cleanup(func() { _, _ = g.try("systemctl stop registry") })
	g.sh("cp /share/registry/docker-registry /srv; systemd-run --collect --unit registry /srv/docker-registry serve /share/registry/config.yml")
	g.sh(fmt.Sprintf(`key=images.registry.tests; incus remote add reg %[1]s --protocol oci
		incus project set default $key.server=%[1]s $key.username=%[2]s $key.password=%[3]s "$key.certificate=$(</share/registry/cert.pem)"`,
		pusher.URL, registry.Username, registry.Password))
	g.await("curl -sS --cacert /share/registry/cert.pem "+pusher.URL+"/v2/", "UNAUTHORIZED")
}

// webServer returns an image whose unprivileged user runs a command beside a page with the version.
func webServer(t *testing.T, version string, command ...string) registry.Image {
	image := registry.Busybox(t, registry.Config{Cmd: command, User: "app", WorkingDir: "/www"})
	return image.With(registry.Files(t, registry.File{Name: "www/index.html", Body: version}))
}

// runApplication is like runContainer, for a container that must be confined, and must not cause a denial.
func (g *guest) runApplication(name, args string, test func(g *guest)) {
	g.run(name, func(g *guest) {
		defer g.try("incus delete --force c") // the next launch fails if this does
		defer func() {
			g.says(denials, "^$")
			if g.t.Failed() {
				log, _ := g.try("incus info c --show-log | tail -n 40; incus console c --show-log | tail -n 30")
				g.t.Log(log)
			}
		}()
		g.sh("incus launch " + args)
		g.says("cat /proc/$(incus list c -c p -f csv)/attr/current", `^lxc-.*\((enforce|mixed)\)$`)
		test(g)
	})
}

// Under AppArmor, LXC executes the minimal init and the daemon's binary from file descriptors, and the latter sets sysctls.
func TestApplicationContainers(t *testing.T) {
	servers.Must(t, sources, nil, "scripts/test-oci-images")
	g := newServer(t, "zfs")
	g.serveRegistry(map[string]registry.Image{
		"app:1": webServer(t, "one", "httpd", "-f"), "app:2": webServer(t, "two", "httpd", "-f"),
		"app:broken": webServer(t, "broken", "sleep", "1000"),
		"nginx:1":    registry.Nginx(t, registry.Minimal), "postgresql:1": registry.PostgreSQL(t, registry.Minimal),
	})
	const (
		page   = "curl -sS -m 30 http://" + addressOfC
		health = "incus list c -f csv -c H"
		checks = " -c healthcheck.interval=3s -c healthcheck.http=http://localhost/ -c 'healthcheck.command=test ! -e /tmp/sick'"
	)

	g.runApplication("health and updates", "reg:app:1 c"+checks, func(g *guest) {
		g.says("incus wait c healthy --timeout 120; "+page, "^one$")
		g.sh("incus exec c -- sh -c ': >/tmp/sick'")
		g.await(health, "^UNHEALTHY$")
		g.sh("incus exec c -- sh -c 'rm /tmp/sick; echo changed >/www/index.html'; incus wait c healthy --timeout 120")
		g.fails("incus update c reg:app:broken --discard --timeout 30", "rolled back: the new version was not healthy .*connection refused")
		g.says("incus wait c healthy --timeout 120; "+page, "^changed$")
		g.says("incus update -q c reg:app:2 --discard; "+page, "^two$")
		g.says("incus update c", "c is up to date")
		g.says("incus stop c; incus info c", "Last Exit: code 143")
	})
	g.runApplication("persist", "reg:app:1 c"+checks, func(g *guest) {
		g.sh("incus wait c healthy --timeout 120; echo pushed | incus file push - c/www/index.html")
		g.fails("incus update c reg:app:2", "incus persist c /www")
		g.says("incus persist c /www >/dev/null 2>&1; incus update -q c reg:app:2; "+page, "^pushed$")
	})
	g.runApplication("privileged", "reg:app:1 c -c security.privileged=true -c 'raw.apparmor=audit deny /tmp/secret w,'"+checks, func(g *guest) {
		g.says("incus wait c healthy --timeout 120; incus exec c -- cat /etc/resolv.conf; "+page, "(?s)^nameserver.*one$")
		g.says(denials, "^$")
		g.fails("incus exec c -- sh -c ': >/tmp/secret'", "Permission denied")
		g.await(denials, "/tmp/secret") // so the other subtests would see a denial
		g.says("incus stop c; incus info c", "Last Exit: code 143")
	})
	g.runApplication("legacy", "reg:app:1 c -c oci.defaults=legacy"+checks, func(g *guest) {
		g.says("incus wait c healthy --timeout 120; "+page, "^one$")
		g.says("incus stop c; incus info c", "Last Exit: code 143")
	})
	g.runApplication("nginx", "reg:nginx:1 c", func(g *guest) {
		g.await(page, "Welcome to nginx")
		g.says("incus exec c -- sh -c 'stat -c %U /proc/$(cat /tmp/nginx.pid)'", "^www-data$")
		g.says("incus stop c --timeout 120; incus console c --show-log; incus info c", `(?s)"GET / HTTP/1.1" 200.*SIGQUIT.*Last Exit: code 0`)
	})

	const client = "/usr/lib/postgresql/*/bin/%s -U postgres -h 127.0.0.1"
	query := func(sql string) string {
		return `incus exec c -- sh -c '` + fmt.Sprintf(client, "psql") + ` -Atc "` + sql + `"'`
	}
	g.sh(`incus storage volume create default data; incus profile create db
		incus profile set db healthcheck.start_period=1h healthcheck.interval=10s 'healthcheck.command=` + fmt.Sprintf(client, "pg_isready") + `'
		incus profile device add db data disk pool=default source=data path=` + registry.PostgreSQLData)
	g.runApplication("PostgreSQL", "reg:postgresql:1 c -p default -p db", func(g *guest) {
		g.sh("incus wait c healthy --timeout 900")
		g.sh(query("CREATE TABLE orders AS SELECT 42 AS id"))
		g.says("incus stop c --timeout 300; incus console c --show-log; incus info c", "(?s)fast shutdown.*Last Exit: code 0")
		g.sh("incus delete c; systemctl stop registry; incus launch reg:postgresql:1 c -p default -p db; incus wait c healthy --timeout 300")
		g.says(query("SELECT id FROM orders"), "^42$")
	})
}

func TestLookAlikesOfPopularImages(t *testing.T) {
	servers.Must(t, sources, nil, "scripts/test-oci-images")
	g := newServer(t, "zfs")
	all, images := registry.LookAlikes(t), map[string]registry.Image{}
	for _, like := range all {
		images[like.Name+":latest"] = like.Image
	}
	g.serveRegistry(images)
	for _, like := range all {
		g.runApplication(like.Name, "reg:"+like.Name+" c "+like.Flags, func(g *guest) {
			for _, step := range like.Steps {
				if step.Repeat {
					g.await(step.Script, step.Want)
				} else {
					g.says(step.Script, step.Want)
				}
			}
		})
	}
}

func TestApplicationMovesAndFailsOver(t *testing.T) {
	one, two := newPair(t, "zfs", "true")
	addWitness(one, two)
	const program = `test ! -t 1; echo 192.0.2.9 extra >>/etc/hosts; echo -n $$ >>/starts; echo starts=$(cat /starts) >/dev/stdout
		exec sleep 100000`
	one.serveRegistry(map[string]registry.Image{"app:1": registry.Busybox(t, registry.Config{Cmd: []string{"sh", "-ec", program}})})
	const lastLine = "incus console c --show-log --tail 1"
	one.runApplication("move and power cut", "reg:app:1 c --target server1", func(g *guest) {
		two := two.on(g)
		g.await(lastLine, "^starts=1$")
		g.sh("systemctl stop registry; incus move c --stateless --refresh --target server2")
		g.await(lastLine, "^starts=11$")
		two.says(denials, "^$")
		g.sh("incus config set c replication.interval=1m replication.failover=auto")
		g.await("incus replica list -f csv -c ohf", "^server2,server1,PROTECTED$")
		two.control("cut")
		defer two.control("up")
		g.await(lastLine, "^starts=111$")
	})
}

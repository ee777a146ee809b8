//go:build vm

package vm

import "testing"

// The relays run beside a confined systemd, which mounts over /run, and in the cgroup of a service that restarts.
func TestProxyDevices(t *testing.T) {
	g := newServer(t, "btrfs")
	g.serveImages()
	g.sh("incus profile create published")
	defer g.try("incus profile delete published")
	g.sh(`incus profile device add published in proxy listen=tcp:127.0.0.1:8090 connect=unix:/run/api.sock
		incus profile device add published out proxy bind=instance listen=unix:/run/api.sock connect=unix:/var/lib/incus/unix.socket`)
	g.runContainer("round trip", "images:debian/13 c -p default -p published", func(g *guest) {
		const request = `exec 3<>/dev/tcp/127.0.0.1/8090; printf 'GET /1.0 HTTP/1.0\r\n\r\n' >&3; head -1 <&3`
		g.booted("c")
		g.await(request, "200 OK")
		g.sh(`before=$(pgrep -x incusd-relay); systemctl restart incus; incus admin waitready; test "$(pgrep -x incusd-relay)" = "$before"`)
		g.await(request, "200 OK")
		g.says("incus stop -f c; pgrep -cx incusd-relay || true", "^0$")
	})
}

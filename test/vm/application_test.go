//go:build vm

package vm

import "testing"

// Under AppArmor, LXC executes the minimal init and the daemon's binary from file descriptors, and the latter sets sysctls.
func TestApplicationContainersAreConfined(t *testing.T) {
	g := newServer(t, "btrfs")
	g.importTiny()
	g.sh(`cd "$(mktemp -d)"; incus image export tiny ./tiny; mkdir image; tar xf tiny* -C image
		echo '{"process": {"args": ["/bin/busybox", "httpd", "-f"], "cwd": "/", "user": {"uid": 1000, "gid": 1000}}}' > image/config.json
		incus image import image --alias app`)
	defer g.try("incus image delete app")
	for name, flags := range map[string]string{"unprivileged": "", "privileged": " -c security.privileged=true"} {
		g.runContainer(name, "app c"+flags, func(g *guest) {
			g.says("incus exec c -- /bin/busybox cat /proc/1/attr/current", `enforce`)
			g.await(`exec 3<>"/dev/tcp/$(incus list c -f csv -c 4 | cut -d' ' -f1)/80" && echo connected`, "connected")
			g.says("incus exec c -- /bin/busybox cat /etc/resolv.conf", "nameserver")
			g.says("incus stop c; incus info c", "Last Exit: code 143")
		})
	}
}

//go:build vm

package vm

import "testing"

// cgroup is the directory of the only running container.
const cgroup = "/sys/fs/cgroup/lxc.payload.*/"

// runContainer runs a subtest with a container named c, which the arguments of incus launch describe.
func (g *guest) runContainer(name, args string, test func(g *guest)) {
	g.run(name, func(g *guest) {
		defer g.try("incus delete --force c") // the next launch fails if this does
		g.sh("incus launch " + args)
		test(g)
	})
}

func TestSystemdBootsConfined(t *testing.T) {
	g := newServer(t, "btrfs")
	g.serveImages()
	for _, release := range []string{"12", "13"} {
		for _, key := range []string{"privileged=false", "privileged=true", "nesting=true"} {
			g.runContainer(release+","+key, "images:debian/"+release+" c -c security."+key, func(g *guest) {
				g.booted("c")
				g.says("cat /proc/$(incus list -c p -f csv)/attr/current", `^lxc-.*\((enforce|mixed)\)$`)
				if key == "privileged=true" {
					g.says(`incus exec c -- sh -c 'for m in "-t proc proc" "-t sysfs sys" "--rbind /" "--bind /proc/sys"; do
						mount $m /mnt 2>/dev/null && echo mounted $m; done; mount -t tmpfs t /mnt'`, "^$")
					g.fails("incus exec c -- sh -c 'umount /proc/sys; echo core >/proc/sys/kernel/core_pattern'", "Permission denied|Read-only")
				} else {
					g.says("incus exec c -- systemd-run -qP -p ProtectSystem=strict sh -c 'touch /x || true'", "Read-only file system")
				}
				if release == "13" && key != "privileged=true" {
					g.sh("incus exec c -- udevadm control --reload") // as netplan apply does
				}
				g.sh("incus stop c --timeout 120")
			})
		}
	}
}

func TestSystemdBootsWithAHostDirectoryThatDeniesSetuidFiles(t *testing.T) {
	g := newServer(t, "zfs")
	g.serveImages()
	g.sh("rm -rf /srv/data; mkdir -p /srv/data/{upper,work}")
	g.runContainer("13", "images:debian/13 c --volume /srv/data:/data", func(g *guest) {
		g.booted("c")
		g.fails("incus exec c -- sh -c 'echo >/data/file; chmod 4755 /data/file'", "not permitted")
		g.fails("incus exec c -- mount -t overlay -o lowerdir=/usr/bin,upperdir=/data/upper,workdir=/data/work,userxattr o /mnt", "mount")
		g.says("incus exec c -- mount -t tmpfs t /mnt; find /srv/data -perm /6000", "^$")
	})
}

func TestRuntime(t *testing.T) {
	g := newServer(t, "dir")
	g.runContainer("limits", "tiny c -c limits.cpu=1 -c limits.memory=64MiB -c limits.processes=20 -c limits.memory.swap=false", func(g *guest) {
		const show = "cat " + cgroup + "{memory.max,memory.high,memory.swap.max,pids.max,cpu.max} | xargs"
		g.says("incus config set c limits.memory=96MiB; "+show, "^100663296 max 0 20 max 100000$")
		g.says("incus exec c -- dd if=/dev/zero of=/dev/null bs=120M count=1 || echo $?", "137$")
		g.says("incus config set c limits.cpu= limits.cpu.allowance=90ms/100ms; "+show, "^100663296 max 0 20 90000 100000$")
		g.sh("cmp /sys/fs/cgroup/cpuset.cpus.effective " + cgroup + "cpuset.cpus.effective")

		g.sh("incus exec c -- sh -c 'busybox mount -t tmpfs t /root; dd if=/dev/zero of=/root/a bs=1M count=50'")
		g.fails("incus config set c limits.memory=32MiB limits.processes=30", `uses \d+ MiB of memory, more than the new limit of 32 MiB`)
		g.says(show, "^100663296 max 0 20 90000 100000$")
		g.sh("incus exec c -- sh -c 'busybox mv /root/a /cached; busybox sync; cat /cached >/dev/null'")
		g.says("incus config set c limits.memory=32MiB; "+show, "^33554432 max 0 20 ")
		g.says("incus config set c limits.memory= limits.processes= limits.memory.swap= limits.cpu.allowance=; "+show, "^max max max max max 100000$")
	})
	g.runContainer("killed monitor", "tiny c", func(g *guest) {
		for _, next := range []string{"start", "delete"} {
			g.sh("kill -KILL $(cat /var/lib/incus/containers/*/monitor.pid)")
			g.await("incus config get c volatile.last_state.power", "STOPPED")
			g.sh("incus " + next + " c")
		}
		g.says(`cd /sys/kernel/security/apparmor; grep -F '</run>' profiles || true; ls policy/namespaces
			find /run /var/cache/lxc /sys/fs/cgroup -maxdepth 3 -name '*-*-*-*-*.????????*' ! -path '/run/systemd/*' ! -path '/run/udev/*'`, "^$")
		g.says("journalctl -o cat _SYSTEMD_INVOCATION_ID=$(systemctl show -P InvocationID incus) | grep 'WARN.*container' || true", "^$")
	})
	for _, privileged := range []string{"false", "true"} {
		g.runContainer("devices,privileged="+privileged, "tiny c -c security.privileged="+privileged, func(g *guest) {
			g.sh("incus exec c -- sh -c 'true <>/dev/fuse <>/dev/net/tun'")
			g.sh("echo text >/dev/vdb; incus config device add c b unix-block source=/dev/vdb limits.write=1MB")
			g.says("incus exec c -- busybox head -c5 /dev/vdb; cat "+cgroup+"io.max", "^text\n.* wbps=1000000 ")
			g.says("incus restart -f c; incus exec c -- busybox head -c4 /dev/vdb", "^text$")
			g.fails(`incus config device remove c b; incus exec c -- sh -c "busybox mknod /dev/vdb b $(stat -c '%Hr %Lr' /dev/vdb) && true </dev/vdb"`, "not permitted")

			g.sh(`mkfs.xfs -qf /dev/vdc; incus config device add c d disk source=/dev/vdc path=/d shift=true
				incus config device add c e disk source=/share path=/d/share; incus exec c -- sh -c 'echo kept >/d/f'; incus restart -f c`)
			g.says("incus exec c -- sh -c 'test -e /d/share/tiny.tar && cat /d/f'", "^kept$")
		})
	}
	g.runContainer("modules and raw rules", "tiny c -c linux.kernel_modules=ip_vs -c 'raw.apparmor=deny /root/configure w,'", func(g *guest) {
		g.sh("incus config set c 'linux.kernel_modules=ip-vs, dummy'; rmmod ip_vs dummy")
		g.fails("incus config set c linux.kernel_modules=nosuchmodule", "nosuchmodule not found")
		g.fails("incus exec c -- rm -f /root/configure", "Permission denied")
	})
}

package hosts

import (
	"testing"

	"incusd/test/internal/servers"
)

func TestHostDirectoryOfALaunchGetsNoSetuidRootFile(t *testing.T) {
	h := withApplications(t)
	dir := t.TempDir()
	asRoot := func(name, script string) string {
		return "incus exec " + name + " --user 0 -- sh -ec 'b=/bin/busybox; " + script + "'"
	}
	h.sh("cd "+dir+`; mkdir data data/sub large; echo secret >data/sub/seed; chmod 600 data/sub/seed; echo >outside; ln -s ../outside data/link
		install -m 4755 outside data/old; install -o 1000 -g 1000 outside data/users; cd large; seq 1001 | xargs touch`, "")
	h.incus("launch", "app", "c", "--volume", dir+"/data:/data", "--volume", dir+"/large:/large", "--volume", dir+"/data:/ro:ro")

	t.Log("the container's root uses the directories, which have belonged to the host's root")
	h.sh(asRoot("c", "cd /data; $b stat -c %u:%g . sub/seed users /ro/sub/seed | $b xargs"), "^0:0 0:0 1000:1000 0:0$")
	h.sh(asRoot("c", "echo more >>/data/sub/seed; $b chown -R 999:999 /data/sub; $b chown 999 /data; cat /large/1; echo >/large/new"), "")
	h.sh("cd "+dir+"; stat -c %u data/sub/seed large/new large/1 outside data/old | xargs", "^999 2000000000 0 0 0$")

	t.Log("the rest of the container is ordinary")
	h.sh(asRoot("c", "$b mkdir /lower /merged; $b cp $b /lower/sudo; $b chmod 4755 /lower/sudo; $b chmod g+s /merged /data/sub"), "")

	t.Log("no way of creating a file gives it to the host's root")
	h.sh(asRoot("c", "$b cp $b /data/file; $b chown 0:0 /data/file; $b chmod 6755 /data/file; ! $b chmod 4777 /data/old"), "")
	h.sh("incus file push --mode 4755 --uid 0 "+dir+"/outside c/data/pushed", "")
	h.sh(asRoot("c", "cd /data; $b mkdir upper work; $b mount -t overlay -o lowerdir=/lower,upperdir=upper,workdir=work,userxattr o /merged; "+
		"$b touch /merged/sudo"), "")
	const findRoots = ` -type f -perm /6000 \( -uid 0 -o -gid 0 \) -printf '%f\n'`
	h.sh("test -u "+dir+"/data/upper/sudo; find "+dir+findRoots, "^old$")

	t.Log("a disk without the option keeps the host's root, and gets the option while the container runs")
	dir = t.TempDir()
	h.incus("launch", "app", "running")
	h.incus("config", "device", "add", "running", "d", "disk", "path=/data", "shift=true", "source="+dir)
	h.sh(asRoot("running", "echo >/data/before")+"; stat -c %u "+dir+"/before", "^0$")
	h.incus("config", "device", "set", "running", "d", "security.setuid=false")
	h.sh(asRoot("running", "$b chmod 4755 /data/before")+"; stat -c %u "+dir+"/before", "^2000000000$")
}

func TestTenantsDoNotGetTheHostsNames(t *testing.T) {
	servers.Need(t, "dnsmasq")
	l := newLab(t)
	l.etcHosts = map[string]string{"server1": "192.0.2.77 payroll.example"}
	h := l.host("server1", "192.0.2.101")
	h.sh("incus network create own ipv4.address=10.8.0.1/24; incus network create shopnet ipv4.address=10.9.0.1/24", "")
	const lookUp = "timeout 1 busybox nslookup -type=a payroll.example "
	h.await(lookUp+"10.9.0.1", `192\.0\.2\.77`)

	h.sh("incus project create shop -c restricted=true -c restricted.networks.access=shopnet", "")
	h.await(lookUp+"10.9.0.1 || true", "REFUSED")
	h.sh(lookUp+"10.8.0.1", `192\.0\.2\.77`)
	h.sh("incus network set shopnet dns.include_hosts=true", "")
	h.await(lookUp+"10.9.0.1", `192\.0\.2\.77`)
}

package hosts

import (
	"testing"

	"incusd/test/internal/servers"
)

func TestHostDirectoryOfALaunchGetsNoSetuidFile(t *testing.T) {
	h := withApplications(t)
	dir := t.TempDir()
	h.incus("launch", "app", "c", "--volume", dir+":/data")
	h.sh("incus exec c --user 0 -- sh -ec 'cat /bin/busybox >/data/file; /bin/busybox chmod 755 /data/file; chown 0 /data/file'", "")
	h.sh("! incus exec c --user 0 -- /bin/busybox chmod 4755 /data/file", "not permitted")
	h.sh("! incus exec c --user 0 -- /bin/busybox chmod 2755 /data/file", "not permitted")
	h.sh("! incus file push --mode 4755 --uid 0 "+dir+"/file c/data/pushed", "(?i)permi")
	h.sh("incus exec c --user 0 -- /bin/busybox mkdir /data/upper /data/work /merged", "")
	h.sh("! incus exec c --user 0 -- /bin/busybox mount -t overlay -o lowerdir=/bin,upperdir=/data/upper,workdir=/data/work,userxattr o /merged",
		"permission denied")
	h.sh("find "+dir+" -perm /6000; stat -c %u:%a "+dir+"/file", "^0:755$")
	h.sh("incus exec c --user 0 -- /bin/busybox grep CapBnd /proc/self/status", `[0-7]fffffff$`) // without CAP_SETFCAP, which is bit 31

	t.Log("a system container cannot mount an overlay either, with or without AppArmor")
	h.incus("image", "import", servers.TinyImage(t), "--alias", "tiny")
	h.incus("launch", "tiny", "system", "--volume", dir+":/data")
	h.sh("incus exec system -- /bin/busybox mkdir /merged", "")
	h.sh("! incus exec system -- /bin/busybox mount -t overlay -o lowerdir=/bin,upperdir=/data/upper,workdir=/data/work,userxattr o /merged",
		"(?i)permission denied")

	h.incus("create", "app", "replaced", "--volume", dir+":/data", "-c", "raw.seccomp=2\ndenylist")
	h.failsWith("incus start replaced", "would have no effect")

	t.Log("a disk without the option, as an earlier release has stored it, denies nothing")
	h.incus("launch", "app", "running")
	h.sh("incus config device add running d disk path=/data shift=true raw.mount.options=nosuid source="+dir+"; incus restart --force running", "")
	h.sh("incus exec running --user 0 -- /bin/busybox chmod u+s /bin/busybox", "")
	h.failsWith("incus config device set running d security.setuid=false", "only while the container is stopped")
	h.sh("incus exec running -- /bin/busybox ls /data/file", "")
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

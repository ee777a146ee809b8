//go:build vm

package vm

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"incusd/test/internal/servers"
)

// guideBlock returns the first group of the first match of a pattern in a guide.
func guideBlock(t *testing.T, guide, pattern string) string {
	t.Helper()
	page, err := os.ReadFile(sources + "/docs/how-to/" + guide)
	if err != nil {
		t.Fatal(err)
	}
	match := regexp.MustCompile(pattern).FindSubmatch(page)
	if match == nil {
		t.Fatalf("%s has nothing that matches %s", guide, pattern)
	}
	return string(match[1])
}

const yamlBlock = "```yaml\n([^`]*)```"

// share copies a program of this host to /share.
func share(t *testing.T, program string) {
	t.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		t.Fatal(err)
	}
	servers.Must(t, "", nil, "cp", path, shared(program))
}

// TestDockerInAContainer follows docs/how-to/nested-docker.md, with Docker already in the image. The layers of Docker's image have
// a deleted file and a replaced directory, which overlayfs records in a device file and an extended attribute.
func TestDockerInAContainer(t *testing.T) {
	const (
		inside = "incus exec docker -- "
		site   = `for f in layer/new data/state container/state layer/old replaced/old; do
			curl -sf -m 20 http://10.20.0.10/$f || echo missing; done | xargs`
	)
	g := newServer(t, "zfs")
	g.serveVariant("docker")
	share(t, "runc")
	g.sh(`incus network set incusbr0 ipv4.address=10.20.0.1/24; incus storage create second btrfs size=3GiB
		modprobe -a overlay nft_compat nft_chain_nat xt_MASQUERADE xt_addrtype xt_conntrack xt_nat xt_tcpudp`)
	g.sh(guideBlock(t, "nested-docker.md", `(incus launch .*)`) + " -d eth0,ipv4.address=10.20.0.10 </dev/null")
	g.booted("docker")
	g.says("cat /proc/$(incus list -c p -f csv)/attr/current", `^lxc-.*\((enforce|mixed)\)$`)
	g.says(inside+"docker info --format '{{.Driver}}'", "^overlay")
	g.sh(`mkdir -p base/www/{layer,replaced,container}; tar -C base --strip-components 1 -xf /share/tiny.tar rootfs/bin
		echo old | tee base/www/{layer,replaced}/old
		tar -C base -c . | ` + inside + `docker import - base
		` + inside + `docker run --name build base busybox sh -c '
			cd /www; busybox rm -r layer/old replaced; busybox mkdir replaced; echo new >layer/new'
		` + inside + `docker commit build site
		` + inside + `docker run -d --name site --restart always --stop-timeout 1 -p 80:80 -v data:/www/data site busybox httpd -f -h /www`)
	write := func(text string) {
		g.sh(inside + "docker exec site busybox sh -c 'echo " + text + " >/www/data/state; echo " + text + " >/www/container/state'")
	}
	serves := func(text string) {
		t.Helper()
		g.await(site, "^new "+text+" "+text+" missing missing$")
	}
	write("first")
	serves("first")

	t.Log("the runc of Docker's own packages")
	g.sh("incus file push /share/runc docker/usr/local/sbin/")
	g.says(inside+"docker info", "runc version: "+g.sh(inside+"/usr/local/sbin/runc --version | sed -n 's/^commit: //p'"))
	g.says(inside+"docker run --rm base busybox cat /proc/sys/net/ipv4/ip_unprivileged_port_start", "^0$")
	// The doctor's check nesting_denied reads this file.
	g.says(`grep -Fho -e 'Configuration: nesting' -e 'deny /sys/[^fdck]' /run/*/apparmor/lxc-*`, "^Configuration: nesting$")

	t.Log("the restore of a snapshot")
	g.sh("incus snapshot create docker saved")
	write("second")
	g.sh("incus snapshot restore docker saved; incus snapshot delete docker saved")
	serves("first")

	t.Log("a move to another driver")
	write("third")
	g.sh("incus move -q docker --storage second --stateless --refresh")
	serves("third")

	t.Log("the restore of a backup")
	g.sh("incus backup repo add offsite /srv/repo --kit kit.txt")
	g.sh("incus backup create docker; incus delete --force docker; incus backup restore docker")
	serves("third")
}

// TestCloudInitAndAnsible follows docs/how-to/cloud-init.md, and then docs/how-to/ansible.md with that container.
func TestCloudInitAndAnsible(t *testing.T) {
	g := newGuest(t, "server1")
	g.serveVariant("cloud")
	g.sh("modprobe -a nft_chain_nat nft_masq vxlan wireguard") // see TestSmoke
	g.bootstrap()
	g.sh("incus network set incusbr0 ipv4.address=10.20.0.1/24")
	g.sh("cat >web.yaml <<'END'\n" + guideBlock(t, "cloud-init.md", yamlBlock) + "END")
	g.sh(guideBlock(t, "cloud-init.md", `\$ (incus launch .*)`))
	g.says(guideBlock(t, "cloud-init.md", `\$ (incus exec .*)`), "status: done$")
	if address := g.booted("web"); address != "10.20.0.10" {
		t.Errorf("the container has the address %s", address)
	}
	g.says("incus exec web -- sh -c 'cat /etc/motd; su deploy -c \"sudo -n id -u\"; ip -4 route show default'",
		"^ready\n0\ndefault via 10.20.0.1 dev eth0 proto static")
	g.says("incus exec web -- getent ahostsv4 web.incus", "^10.20.0.10 ")

	g.run("Ansible", testAnsible)

	g.sh("incus exec web -- rm /etc/motd; incus restart web")
	g.booted("web")
	g.says("incus exec web -- sh -c 'cloud-init status --wait; test ! -e /etc/motd'", "status: done$")
}

const playbook = `
- hosts: web
  gather_subset: [min]
  tasks:
    - copy: {content: "{{ ansible_facts.hostname }}\n", dest: /srv/name with space, owner: deploy, mode: "0640"}
    - command: id -un
      become: true
      become_user: deploy
      register: user
      changed_when: false
      failed_when: user.stdout != "deploy"
    - fetch: {src: /srv/name with space, dest: fetched, flat: true}
`

// testAnsible runs Ansible and the client on this host, as on a workstation.
func testAnsible(g *guest) {
	t, dir := g.t, g.t.TempDir()
	for name, text := range map[string]string{"inventory.yaml": guideBlock(t, "ansible.md", yamlBlock), "site.yaml": playbook} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	g.control("socket", dir+"/socket")
	ansible, err := filepath.EvalSymlinks(servers.Must(t, "", nil, "sh", "-c", "command -v ansible"))
	if err != nil {
		t.Fatal(err)
	}
	env := []string{
		"PATH=" + strings.Join([]string{shared("../bin"), filepath.Dir(ansible), os.Getenv("PATH")}, ":"),
		"HOME=" + dir, "INCUS_SOCKET=" + dir + "/socket", "LC_ALL=C.UTF-8",
	}
	says := func(command, pattern string) {
		t.Helper()
		if output := servers.Must(t, dir, env, "sh", "-c", command); !regexp.MustCompile(pattern).MatchString(output) {
			t.Errorf("%s printed\n%s\nwant %s", command, output, pattern)
		}
	}
	ping := guideBlock(t, "ansible.md", `\$ (ansible .*)`)
	says(ping, `"ping": "pong"`)
	says("ansible-playbook -i inventory.yaml site.yaml && cat fetched", `(?s)ok=4 +changed=2 .*\nweb$`)
	says("ansible-playbook -i inventory.yaml site.yaml", "ok=4 +changed=0 ")
	g.says("incus exec web -- stat -c '%U %a' '/srv/name with space'", "^deploy 640$")

	g.sh("incus init --empty stopped")
	says(ping+" -e ansible_host=stopped || true", "(?s)UNREACHABLE.*not running")
	says(ping+" -e ansible_host=missing || true", "(?s)UNREACHABLE.*not found")
}

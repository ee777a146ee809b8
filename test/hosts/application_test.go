package hosts

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"incusd/internal/config/application"
	"incusd/test/internal/servers"
)

// describingProgram describes its process, and takes longer to stop than LXC's minimal init would wait.
const describingProgram = `trap 'sleep 1.2; echo "it'\''s over"; exit 3' QUIT
echo "$(id -u) $(id -G) $PWD $GREETING $KEPT $(cat /etc/hostname) $(ip -o address show scope global | grep -c eth0)" >/dev/stdout
while :; do sleep 0.1; done`

//test:long
func TestApplicationContainers(t *testing.T) {
	one, two := twoMembers(t)
	metadata, rootfs := servers.ApplicationImage(t, application.Config{
		Args: []string{"sh", "-c", describingProgram}, Env: []string{"GREETING=hello", "KEPT=kept"}, Cwd: "/data", Home: "/srv",
		User: application.User{UID: 1000, GID: 100, Groups: []uint32{100, 7}}, StopSignal: "SIGQUIT", Volumes: []string{"/data"},
	}, `for program in id grep stat nslookup; do ln -s busybox rootfs/bin/$program; done
		mkdir rootfs/data; echo seed >rootfs/data/file; chown -R 1000 rootfs/data; ln -s /missing/file rootfs/etc/resolv.conf
		printf '#!/bin/sh\ntrap "echo asked" QUIT; echo ready; while :; do sleep 0.1; done' >rootfs/init; chmod +x rootfs/init`)
	one.incus("image", "import", metadata, rootfs, "--alias", "app")
	one.sh(`incus network create plain ipv4.address=10.20.0.1/24 ipv6.address=fd42:20::1/64
		incus network create wide bridge.mode=overlay ipv4.address=10.30.0.1/24 ipv6.address=fd42:30::1/64`, "")
	on := " --target " + one.name + " "

	t.Log("process, volume and logs")
	one.sh("incus launch app web -n plain -c environment.GREETING=hi"+on+"2>&1", `(?s)keeps data in "/data".*incus persist web /data`)
	one.await("incus console web --show-log", `1000 100 7 /data hi kept web 2`)
	one.sh("incus list web -f csv -c t; incus exec web -- sh -c 'echo $GREETING $KEPT; stat -c %a /dev/shm'", `CONTAINER \(APP\)\nhi kept\n1777`)
	one.sh("for user in 0 1000; do incus exec web --user $user -- sh -c 'echo $HOME'; done", "^/root\n/srv$")
	one.sh(`incus exec web -- sh -c 'echo written >>/data/file'
		mkfifo "$INCUS_DIR/log"; incus console web --show-log --follow >"$INCUS_DIR/log" &
		{ read -r first; incus stop web; echo "$first"; cat; } <"$INCUS_DIR/log"; wait; incus info web`,
		`(?s)hi kept.*it's over.*Type: container \(application\).*Last Exit: code 3 at`)
	one.sh(`incus storage volume create local data`+on+`; incus storage volume attach local data web data /data; incus start web
		incus exec web -- sh -c 'stat -c %u /data; cat /data/file'`, `1000\nseed\nwritten`)
	one.await("incus console web --show-log", `(?s)hi kept.*it's over.*hi kept`)

	t.Log("failed starts and jobs")
	for option, want := range map[string]string{
		"oci.entrypoint=/bin/missing": `"/bin/missing", or its interpreter, does not exist`,
		"oci.entrypoint=/data/file":   `"/data/file" cannot be executed by user 1000`,
	} {
		if said := one.refused("", "launch", "app", "failing", "-c", option, "--target", one.name); !strings.Contains(said, want) {
			t.Errorf("%s: %s", option, said)
		}
		one.incus("delete", "failing")
	}
	one.sh(`incus launch app job -c security.privileged=true -c oci.init=true \
		-c oci.entrypoint="sh -c 'trap \"\" HUP; sleep 1000 & echo done; exit 7'"`+on, "")
	one.await("incus query /1.0/instances/job/state; incus console job --show-log", `(?s)"code": 7.*"Stopped".*done`)
	events := one.command(t.Context(), "sh", "-c", `exec incus monitor --type lifecycle -f json >"$INCUS_DIR/events"`)
	one.must(one.launch(events))
	one.await(`incus start job; cat "$INCUS_DIR/events"`, `instance-shutdown.*"exit_code":7|"exit_code":7.*instance-shutdown`)
	one.must(events.Process.Kill())
	_ = events.Wait()
	one.await("incus list job -f csv -c s; incus config get job volatile.last_state.power", "STOPPED\nSTOPPED")
	one.sh("incus config set job oci.entrypoint=true; incus start job", "")
	one.await("incus query /1.0/instances/job/state", `(?s)"code": 0.*"Stopped"`)
	one.sh("incus config set job oci.entrypoint=/sbin/init oci.uid=0; incus start job; incus exec job -- cat /proc/1/comm", "init")

	t.Log("PID 1 gets the stop signal once")
	one.sh("incus launch app slow -c oci.defaults=legacy -c oci.entrypoint=/init"+on, "")
	one.await("incus console slow --show-log", "ready")
	one.refused("", "stop", "slow", "--timeout", "3")
	one.sh("incus console slow --show-log | grep -c asked; incus delete -f slow", "^1$")

	t.Log("addresses, names, filters and hot-plug")
	one.sh(`incus config device set web eth0 security.ipv4_filtering=true security.ipv6_filtering=true
		incus network acl create open; incus network acl rule add open egress action=allow; incus config device set web eth0 security.acls=open`, "")
	one.await(`incus exec web -- sh -c 'ping -c 1 -w 2 10.20.0.1 && ping -c 1 -w 2 fd42:20::1 && nslookup web.incus'`, `(?s)Name:.*10\.20\.0\.`)
	one.sh("incus network list-leases plain -f csv", `web,[0-9a-f:]+,10\.20\.0\.\d+,DYNAMIC`)
	one.sh(`incus config device set web eth0 ipv4.address=10.20.0.50/24 ipv4.gateway=10.20.0.9
		incus exec web -- sh -c 'ip -4 -o address show eth0 | grep -c inet; ip route; cat /etc/hosts'`, `(?s)^1\ndefault via 10.20.0.9 .*10.20.0.50\sweb`)
	one.sh("incus config device remove web eth0; incus config device add web eth0 nic network=wide", "")
	one.await("incus exec web -- cat /etc/resolv.conf", "^nameserver 10.30.0.1\nnameserver fd42:30::1\nsearch incus")
	addresses := one.incus("list", "web", "-f", "csv", "-c", "46")

	t.Log("DHCP on a foreign network")
	ctx, cancel := context.WithCancel(t.Context())
	server := two.command(ctx, "dnsmasq", "--keep-in-foreground", "--conf-file=/dev/null", "--pid-file=", "--leasefile-ro", "--port=0", "--no-ping",
		"--user=root", "--bind-interfaces", "--interface=eth0", "--dhcp-range=192.0.2.200,192.0.2.200,2m", "--dhcp-option=option:T1,2",
		"--dhcp-option=option:dns-server,192.0.2.53", "--log-facility="+two.state+"/dhcp.log")
	two.must(two.launch(server))
	defer func() { cancel(); _ = server.Wait() }()
	one.sh("incus config device add job lan nic nictype=macvlan parent=eth0 name=lan", "")
	one.await("incus exec job -- sh -c 'ip -4 -o address show lan; cat /etc/resolv.conf'", "(?s)192.0.2.200/24.*nameserver 192.0.2.53")
	one.sh("cat /proc/$(pgrep -f 'dhcp-clien[t] '$INCUS_DIR)/task/*/status | grep -E '^(Uid|CapPrm|NoNewPrivs):' | sort -u",
		`^CapPrm:\s0+3000\nNoNewPrivs:\s1\nUid:(\s65534){4}$`)
	one.kill() // the client renews its lease without the daemon
	two.sh(`: >"$INCUS_DIR/dhcp.log"`, "")
	two.await(`cat "$INCUS_DIR/dhcp.log"`, "DHCPACK")
	two.sh(`cat "$INCUS_DIR/dhcp.log"`, `^[^\n]*DHCP(REQUEST|ACK)`)
	one.start()
	one.await("incus config set job user.note=changed && pgrep -cf 'dhcp-clien[t] '$INCUS_DIR", "^1$")
	one.sh(`incus stop -f job; incus config set job oci.entrypoint='ip route'; incus start job`, "")
	one.await("incus console job --show-log", "default via "+two.address)

	t.Log("snapshot, publish, export, move and promotion")
	one.sh(`incus snapshot create web then; incus snapshot restore web then; incus publish web/then --alias published
		incus launch published again`+on+`; incus stop -f again; incus export again "$INCUS_DIR/again.tgz"; incus delete again
		incus import "$INCUS_DIR/again.tgz"; incus list again -f csv -c t; incus start again`, `CONTAINER \(APP\)`)
	one.await("incus console again --show-log", "hello kept again")
	one.sh("incus move web --stateless --refresh --target "+two.name, "")
	one.await("incus console web --show-log; incus exec web -- ping -c 1 -w 2 10.30.0.1", "hi kept web 2")
	one.sh("incus config set web replication.interval=1h replication.target="+one.name, "")
	one.await("incus replica sync web && incus replica promote web && incus list web -f csv -c sL", "RUNNING,"+one.name)
	if now := one.incus("list", "web", "-f", "csv", "-c", "46"); now != addresses || !strings.Contains(now, "fd42:30:") {
		t.Errorf("web has %s, and had %s", now, addresses)
	}
}

func TestApplicationIsRecoveredFromItsPoolWithoutItsImage(t *testing.T) {
	servers.NeedContainers(t)
	servers.Need(t, "dnsmasq", "nft")
	l := newLab(t)
	l.must(os.Chmod(l.dir, 0o711)) // dnsmasq drops its privileges
	h := l.host("server1", "192.0.2.101")
	metadata, rootfs := servers.ApplicationImage(t, application.Config{
		Args: []string{"sh", "-c", `trap 'exit 3' QUIT; echo "$GREETING from $PWD"; while :; do sleep 0.1; done`},
		Env:  []string{"GREETING=hello"}, Cwd: "/srv", StopSignal: "SIGQUIT",
	}, "")
	h.incus("image", "import", metadata, rootfs, "--alias", "app")
	const network = "incus network create br0 ipv4.address=10.9.0.1/24 ipv6.address=fd42::1/64\n"
	const ping = "incus exec web -- sh -c 'ping -c 1 -w 3 10.9.0.1 && ping -c 1 -w 3 fd42::1' && echo reached"
	t.Cleanup(func() { _, _ = h.try("incus delete --force web idle") })
	h.sh(network+`incus storage create local dir; incus create app idle -s local -c oci.cwd=/other
		incus launch app web -s local -n br0 -c healthcheck.command=true -c healthcheck.interval=1s; incus image delete app`, "")
	h.await(`grep -l '"volatile.eth0.hwaddr"' "$INCUS_DIR"/storage-pools/local/*/.records/*.json`, `json$`)
	const list = "incus list -f csv -c nstp4"
	before := h.sh(list, `^idle,STOPPED,CONTAINER \(APP\).*\nweb,RUNNING,CONTAINER \(APP\),\d+,10\.9\.`)
	h.await(ping, "reached$") // the container caches the bridge's MAC address, which changes when the network is created again

	h.kill()
	l.must(os.RemoveAll(filepath.Join(h.state, "database")))
	h.start()
	h.sh(network+"incus admin recover --yes --pool local,dir", "")
	h.await(list, "^"+regexp.QuoteMeta(before)+"$")
	h.sh("incus wait web healthy --timeout 30; "+ping, "reached$")
	h.sh("incus stop web; incus console web --show-log; incus info web", "(?s)hello from /srv.*Last Exit: code 3")
	h.incus("start", "idle")
	h.await("incus console idle --show-log", "hello from /other")
}

package hosts

import (
	"os"
	"strconv"
	"strings"
	"testing"

	"incusd/internal/config/application"
	"incusd/internal/shared/textfmt"
	"incusd/test/internal/servers"
)

// runtimeFiles adds the programs of withApplications. The server describes its process, and then executes the lines of its input.
const runtimeFiles = `cd rootfs; for program in chown id kill pwd seq su; do ln -s busybox bin/$program; done
mkdir -m 1777 tmp; mkdir srv; touch srv/foreign; chown 1516583083:1516583083 srv/foreign
printf 'root:x:0:0::/root:/bin/sh\nwww-data:x:33:34::/var/www:/bin/sh\n' >etc/passwd; echo audio:x:29: >etc/group
cat >bin/server <<'END'
#!/bin/sh
trap 'echo reloaded' HUP
trap 'exit 9' WINCH
trap 'sleep 1.2; echo saved; exit' TERM
for fd in 0 1 2; do [ ! -t $fd ] || terminals=$terminals$fd; done
! (: </dev/tty) 2>/dev/null || terminals=$terminals+tty
[ $$ = 1 ] && pid=1 || pid=other
echo "pid=$pid terminals=$terminals."
while :; do read -r line && eval "$line"; done
END
chmod +x bin/server; cd ..`

// withApplications returns a server with the images app and app2, which run /bin/server as www-data.
func withApplications(t *testing.T) *host {
	servers.NeedContainers(t)
	h := newLab(t).host("server1", "192.0.2.101")
	for _, alias := range []string{"app", "app2"} {
		metadata, rootfs := servers.ApplicationImage(t, application.Config{
			Args: []string{"server"}, Env: []string{"IMAGE=" + alias}, Cwd: "/srv", User: application.User{UID: 33, GID: 34},
		}, runtimeFiles)
		h.incus("image", "import", metadata, rootfs, "--alias", alias)
	}
	t.Cleanup(func() { _, _ = h.try("incus list -f csv -c n | xargs -r incus delete --force") })
	h.sh("incus storage create local dir; incus profile device add default root disk path=/ pool=local", "")
	return h
}

// awaitLastLine waits until a container's log ends with a line that matches.
func (h *host) awaitLastLine(name, pattern string) {
	h.t.Helper()
	h.await("incus console --show-log --tail 1 "+name, "^"+pattern+"$")
}

const (
	likeDocker = `pid=1 terminals=\.`
	likeLegacy = `pid=other terminals=012\+tty\.`
	// loggerPIDs lists the console loggers of a server.
	loggerPIDs = `pgrep -f "^incusd console-logger $INCUS_DIR/"`
)

func TestApplicationIsPID1WithoutATerminal(t *testing.T) {
	h := withApplications(t)
	h.incus("launch", "app", "c")
	h.awaitLastLine("c", likeDocker)

	t.Log("the console reaches the input, and neither signals the program nor ends the input")
	for range 2 {
		console := h.terminal("console", "c", "--force")
		console.answer("To detach", "exit\x03\x04echo $((6*8\x7f7)) >/proc/1/fd/1\r")
		console.answer("42\n", "\x01q")
		h.must(console.end())
		if !strings.Contains(console.raw.String(), "/fd/1\r\n42\r\n") {
			t.Errorf("the console shows %q", console.raw.String())
		}
	}

	t.Log("signals")
	h.sh("incus exec c -- kill -HUP 1", "")
	h.awaitLastLine("c", "reloaded")
	h.incus("signal", "c", "hup")
	h.await("incus console c --show-log --tail 3", "^42\nreloaded\nreloaded$")
	h.sh("! incus signal c USR1", "has no handler for SIGUSR1")
	h.sh("! incus signal c RELOAD", "Unknown signal")
	h.sh("! incus console c --show-log --tail few", "Invalid value")
	h.sh("incus exec c -- sh -c 'echo direct >/dev/console'", "")
	h.awaitLastLine("c", "direct")
	h.incus("signal", "c", "9")
	h.await("incus info c", "Last Exit: code 137")
	h.sh("! incus signal c HUP", "not running")
}

//test:long
func TestApplicationKeysSelectTerminalAndInit(t *testing.T) {
	h := withApplications(t)
	for keys, want := range map[string]string{
		"oci.init=true": `pid=other terminals=\.`, "oci.terminal=true": `pid=1 terminals=012\+tty\.`, "security.privileged=true": likeDocker,
	} {
		h.incus("launch", "app", "c", "-c", keys)
		h.awaitLastLine("c", want)
		h.incus("signal", "c", "SIGHUP")
		h.awaitLastLine("c", "reloaded")
		h.sh("incus stop -q c; incus console c --show-log --tail 1; incus delete c", "^saved$")
	}
	for _, key := range []string{"oci.init", "oci.terminal", "oci.defaults", "oci.hosts"} {
		h.sh("! incus create app c -c "+key+"=maybe", "Invalid value .*"+key)
	}
	console := h.terminal("launch", "app", "attached", "--console", "-c", "oci.entrypoint=sh -c 'test -t 0 && echo has one; read x'")
	console.answer("has one", "")
	h.must(console.end())

	t.Log("a profile restores the former defaults, which a container without the key keeps")
	h.sh("incus profile set default oci.defaults=legacy; incus launch app old; incus profile unset default oci.defaults", "")
	h.awaitLastLine("old", likeLegacy)
	h.sh("incus stop old; incus update old app2; incus copy old copy; incus start old copy", "")
	h.awaitLastLine("old", likeLegacy)
	h.awaitLastLine("copy", likeLegacy)
	h.sh("incus exec old -- sh -c 'echo $IMAGE $PWD'", "^app2 /root$")
	h.sh("incus create app new; incus update new app2; incus start new", "")
	h.awaitLastLine("new", likeDocker)
}

const readyLoop = "; echo ready; while :; do sleep 0.2; done"

// launchScript runs a shell script as the program of a new container, and waits until it is ready.
func (h *host) launchScript(name, script string, flags ...string) {
	h.t.Helper()
	entrypoint := "oci.entrypoint=" + textfmt.ShellWords("sh", "-c", script)
	h.incus(append([]string{"launch", "app", name, "-c", entrypoint}, flags...)...)
	h.awaitLastLine(name, "(ready|pid=.*)")
}

//test:long
func TestApplicationStopsWithOrWithoutAHandler(t *testing.T) {
	h := withApplications(t)

	t.Log("no handler, and a server below a shell")
	h.launchScript("plain", "echo ready; exec sleep 1000")
	h.sh("incus stop plain --timeout 9; incus info plain", "Last Exit: code 143")
	h.launchScript("wrapped", "server; echo next command")
	h.sh("incus stop -q wrapped; incus console wrapped --show-log --tail 1", "^saved$")

	t.Log("the rest of a pipeline gets the server's last output")
	h.launchScript("piped", `server | while read -r line; do test "$line" != saved || sleep 0.1; echo "$line"; done`)
	h.sh("incus stop -q piped; incus console piped --show-log --tail 1", "^saved$")

	t.Log("only a shell")
	h.incus("launch", "app", "shell", "-c", "oci.entrypoint=/bin/sh")
	h.awaitLastLine("shell", `/srv \$.*`)
	h.sh("incus stop shell --timeout 9; incus info shell", "Last Exit: code 129")

	t.Log("a handler that does not exit")
	h.launchScript("stubborn", "trap 'echo asked' TERM"+readyLoop)
	first := h.terminal("stop", "stubborn")
	first.expect(`Waiting up to 600 s for stubborn: "sh" has not exited after SIGTERM`)
	first.interrupt()
	h.sh("! incus stop -q stubborn --timeout 1", "keeps running; to kill it: incus stop --force stubborn")
	h.sh("incus pause stubborn && incus resume stubborn", "") // the first stop has ended too

	t.Log("a server below a shell outlasts the timeout")
	h.launchScript("late", `sh -c 'trap "echo asked" TERM`+readyLoop+"'; echo next command")
	h.sh("! incus stop -q late --timeout 1", "keeps running")
	h.await("incus exec late -- cat /proc/1/status", `State:\sS`)
	h.incus("stop", "--force", "late")

	t.Log("a handler that raises the signal again")
	h.launchScript("node", "trap 'trap - TERM; kill $$' TERM"+readyLoop)
	h.sh("incus stop node --timeout 9; incus info node", "Last Exit: code 143")

	h.sh("incus list stubborn -f csv -c s; incus console stubborn --show-log | grep -c asked; incus stop -f stubborn", "^RUNNING\n1$")
}

//test:long
func TestApplicationThatIsShuttingDownIsNotKilled(t *testing.T) {
	h := withApplications(t)
	const once = `trap "trap - TERM; sleep 12; echo saved; exit" TERM` + readyLoop
	h.launchScript("deaf", "trap '' TERM"+readyLoop)
	h.launchScript("first", once)
	h.launchScript("init", once, "-c", "oci.init=true")
	h.launchScript("group", `trap "trap - TERM; kill 0; sleep 12; echo saved; exit" TERM`+readyLoop)
	h.launchScript("again", once)
	h.launchScript("below", "sh -c '"+once+"'; sleep 1000")
	h.sh("! incus stop -q again below --timeout 1", "deadline exceeded")
	deaf := h.terminal("stop", "deaf")
	h.incus("stop", "first", "init", "group", "again", "below")
	h.sh("for name in first init group again below; do incus console $name --show-log --tail 1; done", "^(saved\n){4}saved$")
	deaf.expect(`"sh" ignores SIGTERM`)
	h.must(deaf.end())
	h.sh("incus info deaf", "Last Exit: code 137")
}

//test:long
func TestApplicationUpdateRefusesAHiddenProgram(t *testing.T) {
	h := withApplications(t)
	metadata, rootfs := servers.ApplicationImage(t, application.Config{Args: []string{"server"}},
		runtimeFiles+"; echo '# version 3' >>rootfs/bin/server")
	h.incus("image", "import", metadata, rootfs, "--alias", "app3")
	h.incus("launch", "app", "c", "--volume", "programs:/bin")
	h.sh("! incus update c app3", `The disk at "/bin" would hide the new version of the program file "/bin/server"`)
	h.sh("! incus update c app3 --discard", "would hide the new version")
	h.sh("incus list c -f csv -c sS", "^RUNNING,0$")
	h.sh("incus stop -f c; incus update c app2", "was updated")
	h.sh("incus config set c oci.disposable=/bin; incus update c app3", "was updated")
}

//test:long
func TestApplicationLogSurvivesRotationsAndCrashes(t *testing.T) {
	h := withApplications(t)
	const last = 500_000 // three rotations
	requireNumbers := func(name string) {
		t.Helper()
		h.awaitLastLine(name, strconv.Itoa(last))
		lines := strings.Fields(h.incus("console", name, "--show-log"))
		if len(lines) < 100_000 || len(lines) >= last {
			t.Fatalf("the log of %s has %d lines", name, len(lines))
		}
		for i, line := range lines {
			if want := strconv.Itoa(last - len(lines) + 1 + i); line != want {
				t.Fatalf("the log of %s has %q in place of %s", name, line, want)
			}
		}
	}
	count := "seq " + strconv.Itoa(last)
	h.incus("launch", "app", "terminal", "-c", "oci.defaults=legacy", "-c", "oci.entrypoint=sh -c '"+count+"; sleep 1000'")
	requireNumbers("terminal")
	h.incus("delete", "--force", "terminal")
	h.incus("launch", "app", "job", "-c", "oci.entrypoint="+count)
	h.sh("incus console job --show-log --follow | tail -n 1", "^"+strconv.Itoa(last)+"$")
	requireNumbers("job")

	t.Log("without the daemon")
	h.incus("launch", "app", "c", "-c", "oci.uid=0", "-c", "oci.entrypoint=su www-data -c 'exec /bin/server'")
	h.awaitLastLine("c", likeDocker)
	pid := h.sh("incus list c -f csv -c p", `^\d+$`)
	run := func(line string) { h.must(os.WriteFile("/proc/"+pid+"/fd/0", []byte(line+"\n"), 0)) }
	h.kill()
	run(count + "; echo done >/tmp/counted")
	h.await("cat /proc/"+pid+"/root/tmp/counted", "^done$")
	h.start()
	requireNumbers("c")

	t.Log("without the logger")
	follower := h.terminal("console", "c", "--show-log", "--follow", "--tail", "1")
	follower.expect(strconv.Itoa(last))
	h.sh("kill -9 $("+loggerPIDs+")", "")
	run("echo meanwhile")
	follower.expect("meanwhile\n")
	if got := follower.text(); got != strconv.Itoa(last)+"\nmeanwhile\n" {
		t.Errorf("the follower shows %.100q", got)
	}

	t.Log("a program that has changed its user does not outlive LXC's monitor")
	h.kill()
	h.sh("kill -9 $(ps -o ppid= -p "+pid+")", "")
	h.await("cat /proc/"+pid+"/cmdline 2>/dev/null || true; "+loggerPIDs, "^$")
	h.start()
}

//test:long
func TestApplicationHasItsDirectoryUsersAndHostFiles(t *testing.T) {
	h := withApplications(t)
	h.incus("launch", "app", "c", "-c", "oci.hosts=db=192.0.2.7")
	h.sh("incus exec c -- pwd; incus exec c --cwd /tmp -- pwd", "^/srv\n/tmp$")
	h.sh("! incus exec c --cwd /nowhere -- pwd", `^Error: Cannot enter the working directory "/nowhere": no such file or directory$`)
	h.sh("! incus exec c -t --user 7 --cwd /proc/1/fd -- pwd", "^Error: Cannot enter .*permission denied")
	h.sh(`for user in www-data www-data:audio '33 --group audio'; do incus exec c --user $user -- sh -c 'echo $(id -u; id -g) $HOME'; done`,
		"^33 34 /var/www\n33 29 /var/www\n33 29 /$")
	h.sh("! incus launch app unmapped -c oci.uid=1516583083", "lacks user 1516583083.*raw.idmap")
	h.sh("! incus exec c --user nobody -- true", `"nobody" is not in /etc/passwd of c`)

	t.Log("name files")
	h.sh("incus exec c -- sh -c 'echo 192.0.2.9 own >>/etc/hosts; cat /etc/hosts'", "\tc\n192.0.2.7\tdb\n192.0.2.9 own$")
	h.sh("incus config set c oci.hosts=db:2001:db8::7", "")
	h.await("incus exec c -- cat /etc/hosts", "\tc\n2001:db8::7\tdb\n192.0.2.9 own$")
	h.sh("! incus exec c --user 33 -- sh -c 'echo >>/etc/hosts'", "Permission denied")
	h.sh("! incus exec c -- dd if=/dev/zero of=/etc/hosts bs=1M count=2", "No space left")

	t.Log("a host directory, a host file in place of a name file, and an owner outside the default ID map")
	h.sh("! incus exec c -- chown 33 /srv/foreign", "not permitted|too large")
	h.sh(`cd `+t.TempDir()+`; echo nameserver 192.0.2.53 >resolv.conf; incus stop -f c
		incus config device add c dir disk source=$PWD path=/data shift=true
		incus config device add c file disk source=$PWD/resolv.conf path=/etc/resolv.conf
		incus config set c raw.idmap='both 2000000000 1516583083'; incus start c
		incus exec c -- sh -ec 'chown -R 33 /srv /data; cat /etc/hosts /etc/resolv.conf'; stat -c %u .`, "\tdb\nnameserver 192.0.2.53\n33$")
}

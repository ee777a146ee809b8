package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"incusd/internal/config/application"
	"incusd/internal/host/fence"
	"incusd/internal/testenv/registry"
	"incusd/test/internal/servers"
)

// importService imports a servers.ServiceImage.
func (h *host) importService(alias, port, setup, page string, volumes ...string) {
	h.t.Helper()
	metadata, rootfs := servers.ServiceImage(h.t, alias, port, setup, page, volumes...)
	h.incus("image", "import", metadata, rootfs, "--alias", alias)
}

// failsWith runs a script that must fail with an output that matches a pattern.
func (h *host) failsWith(script, pattern string) string {
	h.t.Helper()
	return h.sh("if "+script+" 2>&1; then exit 1; fi", pattern)
}

// service is importService for an image that a page names.
func (m *manual) service(name, port, setup, page string, volumes ...string) {
	servers.NeedContainers(m.t)
	m.containers = true
	m.replace[name] = strings.ReplaceAll(name, ":", "-")
	m.on("server1").importService(m.replace[name], port, setup, page, volumes...)
}

//test:long
func TestManualApplications(t *testing.T) {
	servers.Need(t, "mkfs.btrfs")
	m := newManual(t, "docs/how-to/applications.md").cluster(1).bridge()
	m.on("server1").sh("incus storage create fast btrfs size=1GiB; incus profile device set default root pool=fast", "")
	m.replace["edit local"] = "edit fast"
	const files = "grep -q given /etc/shop.conf; "
	m.service("work:shop:1.0", "8080", files+"echo shop 1.0 listening on port 8080", "echo shop 1.0", "/data")
	m.service("work:shop:1.1", "8080", files+`grep -q given /etc/license.key; test "$*" = "serve --workers 4"
		mkdir -p /var/lib/orders; echo row >>/var/lib/orders/orders.db`, "", "/data")
	m.service("work:shop:2.0", "8080", "exit 1", "", "/data")
	for _, name := range []string{"shop.conf", "license.key"} {
		m.must(os.WriteFile(filepath.Join(m.work, name), []byte("given"), 0o600))
	}
	m.run()
}

//test:long
func TestManualDocker(t *testing.T) {
	m := newManual(t, "docs/how-to/docker.md")
	if err := fence.Check(); err != nil {
		t.Skipf("the kernel cannot load the fence: %v", err)
	}
	servers.Need(t, "restic")
	m.cluster(3)
	// Like PostgreSQL 18, the database refuses a volume at its former path. A page needs all three services, and their files.
	m.service("docker:postgres:18", "5432", `test "$*" = "postgres -c max_connections=200"; test ! -e /var/lib/postgresql/data`,
		"cat $POSTGRES_PASSWORD_FILE", "/var/lib/postgresql")
	for _, version := range []string{"1.0", "1.1"} {
		page := "wget -qO- http://$DB_HOST:5432/ | grep -qf /run/secrets/db-password; echo shop " + version
		m.service("work:shop:"+version, "8080", "", page, "/data")
	}
	m.service("docker:nginx:1", "80", "", "wget -qO- $(grep -o 'http://[^;]*' /etc/nginx/conf.d/default.conf)/")
	m.must(os.WriteFile(filepath.Join(m.work, "db-password"), []byte("secret\n"), 0o600))

	commands := 0
	for _, s := range m.steps() {
		if s.heading == "Build a stack" && s.command != "" {
			commands++
		}
	}
	if commands != 7 {
		t.Errorf("the stack takes %d commands, and the page says seven", commands)
	}
	m.before["incus list"] = func() { requireStackSurvives(m) }
	m.run()
}

// requireStackSurvives fails the database over, and then restores it from a backup.
func requireStackSurvives(m *manual) {
	h, client := m.on("server1"), m.on("client")
	works := func() {
		m.t.Helper()
		client.await("curl -s http://192.0.2.50/", "^shop 1.1$")
		h.await("incus exec db -- cat /var/lib/postgresql/rows", "^first$")
	}
	h.sh(`incus config device add db shm disk source=tmpfs: path=/dev/shm size=16MiB
		incus exec db -- sh -c 'echo first >/var/lib/postgresql/rows'`, "")
	h.await("incus replica sync db && incus replica sync shop && incus replica list -f csv | grep -c ,PROTECTED", "3$")
	owner := m.on(h.sh("incus list ^db$ -f csv -c L", ""))
	if owner == h {
		h = m.on("server2")
	}
	m.powerOff(owner)
	h.await("incus list -f csv -c sL | grep -v "+owner.name+" | grep -c RUNNING", "^3$")
	works()
	m.powerOn(owner)

	h.incus(client.serveREST().addCommand(m.work + "/kit.txt")...)
	h.long(`incus config set db backups.repository=offsite; incus backup create db; incus delete --force db
		incus storage volume delete local db-data; incus storage volume delete local db-files; incus backup restore db`)
	works()
}

//test:long
func TestLaunchRunsAServiceInOneCommand(t *testing.T) {
	one, two := twoMembers(t)
	one.importService("app", "80", `echo "[$*] [${OPT-unset}] [$KEY]"`, "cat /data/page /etc/site/a/b")
	in := "cd " + t.TempDir() + "; "
	one.sh(in+`printf 'OPT=\nKEY="one\ntwo"\n' >env; umask 077; mkdir -p site/a bad; echo nested >site/a/b; mkfifo bad/pipe`, "")

	t.Log("volumes, files, ports, arguments and variables")
	one.sh(in+`incus launch app web -n br0 --target server2 --volume data:/data --file site:/etc/site --publish 8080:80 \
		--publish 127.0.0.1:8081:80 --environment-file env -d shm,type=disk -d shm,source=tmpfs: -d shm,path=/dev/shm -- -x "it's"
		incus exec web -- sh -c 'echo kept >/data/page'`, "")
	one.await("incus console web --show-log", `\[-x it's\] \[\] \[one\s+two\]`)
	one.sh(`incus exec web --user 33 -- sh -c 'stat -c %a /dev/shm; cat /etc/site/a/b; echo "[${OPT-unset}]"'`, `^1777\nnested\n\[\]$`)
	one.await("timeout 5 busybox wget -qO- http://192.0.2.102:8080/", "^kept\nnested$")
	two.await("timeout 5 busybox wget -qO- http://127.0.0.1:8081/", "^kept\nnested$")

	one.sh("incus exec web -- stat -c %F /.dockerenv", "^regular empty file$")

	t.Log("health checks without a shell")
	one.sh("incus config set web healthcheck.interval=1s; incus exec web -- rm /bin/sh", "")
	for _, command := range []string{"/bin/cat /data/page", `["CMD", "cat", "/data/page"]`, `["cat", "/data/page"]`} {
		one.incus("config", "set", "web", "healthcheck.command=cat /data/page || exit 1")
		one.await("incus info web", "without /bin/sh, write it as a list")
		one.incus("config", "set", "web", "healthcheck.command="+command)
		one.await("incus list web -f csv -c H", "^HEALTHY$")
	}

	t.Log("an existing volume decides the member, and a failure leaves nothing")
	one.sh(in+`incus launch -q app second --volume local/data:/data:ro --volume "$PWD/site:/site"
		incus list second -f csv -c L; incus exec second -- cat /data/page /site/a/b`, "server2\nkept\nnested$")
	one.failsWith("incus launch app failed --target server1 --volume data:/data", "must be on the instance's member")
	one.failsWith(in+"incus launch app failed --volume new:/data --file bad:/bad", "isn't a supported file type")
	one.failsWith("incus launch app failed --volume new:/data --volume other:/data", "same path")
	one.failsWith("incus launch app failed --publish 99999:80", "99999")
	one.failsWith(in+"incus launch tiny failed --environment-file env", "cannot contain line breaks")
	one.failsWith("incus profile set default 'environment.A=a\nb'", "cannot contain line breaks")
	one.failsWith("incus launch app failed -n br0 --publish 192.0.2.102:81:80 --target server1", "does not have that address")
	one.sh("incus list -f csv -c n; incus storage volume list local type=custom -f csv -c n", "^second\nweb\ndata\nweb-files$")
	one.incus("storage", "volume", "create", "local", "data", "--target", "server1")
	one.failsWith("incus launch app failed --volume data:/data", `a volume "data": server1, server2`)

	t.Log("published ports outweigh the load")
	one.sh("incus launch app one -n br0 --publish 82:80 --target server1", "")
	for name, port := range map[string]string{"address": "192.0.2.102:81:80", "port": "82:80"} {
		one.sh("incus launch app "+name+" -n br0 --publish "+port+"; incus list -f csv -c L "+name, "server2$")
	}

	t.Log("mounts that cannot work, or that surprise")
	for flags, want := range map[string]string{
		"--file env:/etc/conf.d":                      `is a file, but "/etc/conf.d" is a directory`,
		"--volume v1:/etc/conf.d/default.conf:ro":     `is a directory, but .* is a file`,
		"--file site:/site --volume v2:/site/data -e": `(?s)outlasts the ephemeral.*needs the mount point "/site/data"`,
	} {
		one.failsWith(in+"incus launch app "+flags, want)
	}
}

//test:long
func TestVolumesOfAServiceInARestrictedProject(t *testing.T) {
	servers.Need(t, "mkfs.btrfs")
	h, _ := twoMembers(t)
	h.importService("app", "80", `mkdir -p /srv/a; echo row >>/srv/a/rows; busybox ln -sfn /srv /link
		trap 'echo >/dev/shm/stopping; until test -e /dev/shm/exit; do busybox sleep 0.1; done; exit' TERM
		httpd -f -p 80 & echo >/dev/shm/ready; wait`, "")
	h.sh(`for member in server1 server2; do incus storage create fast btrfs size=1GiB --target $member; done; incus storage create fast btrfs
		incus project create team -c restricted=true -c features.images=false -c limits.disk=8GiB; incus project switch team
		incus profile device add default root disk path=/ pool=fast size=2GiB`, "")
	h.sh(`cd `+t.TempDir()+`; echo x >conf
		incus launch app web --volume data:/data --file conf:/conf -d shm,type=disk -d shm,source=tmpfs: -d shm,path=/dev/shm`,
		"data created with size=2GiB\n.*web-files created with size=1GiB")
	const ready = "incus exec web -- cat /dev/shm/ready && echo ready"
	h.await(ready, "ready$")

	t.Log("an interrupt during the stop")
	h.sh(`incus persist web /www --volume-size 100MiB 2>&1 & client=$!
		until incus exec web -- cat /dev/shm/stopping </dev/null; do sleep 0.1; done
		kill $client; if wait $client; then exit 1; fi
		incus exec web -- sh -c 'echo >/dev/shm/exit' </dev/null || true`, "continues on the server")
	h.await("incus list -f csv -c s,devices:web-www.path", "^RUNNING,/www$")
	h.await(ready, "ready$")

	t.Log("a stopped container is copied at once, and the names of one directory share a volume")
	h.sh("incus stop --force web; incus persist web /srv /link /link/a", "^Storage volume web-srv created with size=2GiB$")
	h.sh("incus storage volume file pull fast web-srv/a/rows -", "^row\nrow$")
	h.failsWith("incus persist web /srv", "incus start web --project team")
	h.failsWith("incus persist web /etc", "choose a smaller size")
	h.sh("incus persist web /etc --volume-size 100MiB 2>&1", "(?s)CA certificates.*size=100MiB")
}

//test:long
func TestUpdateLeavesNoDataBehind(t *testing.T) {
	one, _ := twoMembers(t)
	const setup = `echo $0 >/etc/generated.conf; mkdir -p /var/cache /var/lib/app; echo $0 >/var/cache/page
		test $1 = default || echo $0 >>/var/lib/app/rows`
	for _, version := range []string{"v1", "v2"} {
		one.importService(version, "80", setup, "")
	}
	const launch = "incus launch -c healthcheck.tcp=80 --target server2 v1 "
	followHint := func(name, want string) {
		t.Helper()
		one.incus("wait", name, "healthy")
		pid := one.sh("incus list -f csv -c p "+name, "")
		said := one.failsWith("incus update "+name+" v2", want)
		one.sh("incus list -f csv -c p "+name, "^"+pid+"$")
		one.sh(regexp.MustCompile("incus persist .*").FindString(said)+"; incus wait "+name+" healthy", "")
		one.sh("incus update "+name+" v2 2>&1", `was updated.*\n.*not carried over: "/etc/generated.conf"$`)
	}

	t.Log("state without a VOLUME")
	one.sh(launch+"dashboard -- stateful", "")
	followHint("dashboard", `disk: "/var/lib/app" \("rows" looks like the application's state\)\n`)
	one.sh("incus exec dashboard -- cat /var/lib/app/rows", "^v1\nv1\nv2$")
	for path, want := range map[string]string{"/var/lib/app/rows": "already on the disk", "/missing": "/missing", "/": "Invalid path"} {
		one.failsWith("incus persist dashboard "+path, want)
	}

	t.Log("symbolic links, and a directory of programs")
	one.sh("incus exec dashboard -- sh -c 'busybox ln -s /var/lib /state; busybox ln -s ../state/app /etc/app'", "")
	one.failsWith("incus persist dashboard /etc/app", "already on the disk .* symbolic link")
	one.incus("stop", "dashboard")
	one.failsWith("incus persist dashboard /state/app/rows", "path is on the disk dashboard-app")
	one.sh("incus persist dashboard /bin 2>&1", `"/bin" may contain the program`)

	t.Log("a single file is no disk for data")
	one.sh(launch+`notes; incus wait notes healthy; incus persist notes /etc/conf.d/default.conf
		incus exec notes -- sh -c 'mkdir /notes; echo x >/notes/first'`, "")
	one.failsWith("incus update notes v2", `erase data on the root disk: "/notes"`)

	t.Log("files beneath a disk")
	one.sh(`incus storage volume create local late --target server2; echo x | incus storage volume file push - local late/second
		incus storage volume attach local late notes /notes`, "")
	one.failsWith("incus update notes v2", `"late" hides "/notes/first", and has no copy`)
	one.incus("stop", "notes")
	for _, path := range []string{"/etc/conf.d/default.conf", "/notes/third"} {
		one.failsWith("echo x | incus file push - notes"+path, "not mounted while the instance is stopped; .* incus storage volume file")
	}
	local := t.TempDir()
	one.failsWith("cd "+local+"; echo kept >first; incus file pull notes/notes/first first", "not mounted while the instance is stopped")
	one.failsWith("incus file pull -r notes/notes "+local, "not mounted while the instance is stopped")
	one.sh("cat "+local+"/first", "^kept$")
	one.sh(`incus config device set notes late attached=false
		incus file pull notes/notes/first - | incus storage volume file push - local late/first
		incus config device unset notes late attached
		echo early | incus file push - notes/var/lib/app/rows
		incus storage volume create local empty --target server2; incus storage volume attach local empty notes /var/lib/app
		mkdir "$INCUS_DIR/site"; echo x | incus file push -p - notes/site/a
		incus config device add notes site disk source="$INCUS_DIR/site" path=/site readonly=true`, "")
	one.failsWith("incus update notes v2", `disk: "/site" \(the disk "site" hides "/site/a", and has no copy\)\n`)
	one.sh(`incus config device set notes site attached=false; incus file pull notes/site/a "$INCUS_DIR/site/a"
		incus config device unset notes site attached; incus update notes v2; incus start notes
		incus exec notes -- cat /var/lib/app/rows`, "^early\n")
	one.failsWith("echo x | incus file push - notes/site/a", "read-only disk site; access .* on the host")

	t.Log("pushed files, after a move and an import, and without the former image")
	one.sh(launch+`proxy; echo running | incus file push - proxy/etc/conf.d/default.conf; incus stop --force proxy
		echo stopped | incus file push - proxy/etc/token --uid 33 --mode 0400; incus move proxy --target server1
		incus export proxy "$INCUS_DIR/proxy.tgz"; incus delete proxy; incus import "$INCUS_DIR/proxy.tgz"
		incus start proxy; incus image delete v1`, "")
	followHint("proxy", `disk: "/etc/conf.d/default.conf" \("default.conf" was pushed\), "/etc/token" \("token" was pushed\)\n`)
	one.sh("incus exec proxy -- sh -c 'cat /etc/conf.d/default.conf /etc/token; stat -c %u:%a /etc/token'", "^running\nstopped\n33:400$")
}

func TestOCIServicesAreLaunchedAndUpdatedWithOneCommandEach(t *testing.T) {
	needDebianImages(t)
	l := newOCILab(t)
	for name, image := range map[string]registry.Image{
		"postgresql": registry.PostgreSQL(t, registry.Minimal), "nginx": registry.Nginx(t, registry.Minimal),
	} {
		l.Push(t, name+":1", image)
		l.Push(t, name+":2", image.With(registry.Files(t, registry.File{Name: "version", Body: "2"})))
	}
	h := l.firstMember("server1")
	t.Cleanup(func() { _, _ = h.try("incus delete --force db web") })
	const query = `incus exec db -- sh -c '/usr/lib/postgresql/*/bin/psql -U postgres -h 127.0.0.1 -Atc "$0"' `
	h.long(`incus launch reg:postgresql:1 db --volume data:` + registry.PostgreSQLData + ` -c healthcheck.tcp=5432 \
			-d shm,type=disk -d shm,source=tmpfs: -d shm,path=/dev/shm -- postgres -c max_connections=42
		echo mine >"$INCUS_DIR/page"
		incus launch reg:nginx:1 web --file "$INCUS_DIR/page:/var/www/html/page" --publish 8080:80 -c healthcheck.tcp=80
		incus wait db healthy`)
	h.await(query+`"CREATE TABLE orders AS SELECT 'first' AS name"`, "^SELECT 1$")
	h.long("incus update db reg:postgresql:2; incus update web reg:nginx:2")
	h.await(query+`"SELECT name, current_setting('max_connections') FROM orders"`, `^first\|42$`)
	l.client.await("timeout 5 busybox wget -qO- http://192.0.2.101:8080/page", "^mine$")
}

func TestUpdateKeepsDataThatAreReachedThroughALink(t *testing.T) {
	h := withApplications(t)
	const entry = `mkdir -p /real; busybox rm -rf /volume; busybox ln -s /real /volume` + readyLoop
	for _, version := range []string{"v1", "v2"} {
		config := application.Config{Args: []string{"sh", "-ec", entry}, Volumes: []string{"/volume"}}
		setup := "ln -sf busybox rootfs/bin/mkdir; mkdir -p rootfs/volume rootfs/opt/%s/data; ln -s %[1]s rootfs/opt/app"
		metadata, rootfs := servers.ApplicationImage(t, config, fmt.Sprintf(setup, version))
		h.incus("image", "import", metadata, rootfs, "--alias", version)
	}
	h.sh(`incus launch v1 c -c 'healthcheck.command=test -L /volume'; incus wait c healthy
		incus exec c -- sh -c 'echo one >/volume/rows; echo two >/opt/app/data/rows'; incus persist c /volume /opt/app/data`, "")
	said := h.failsWith("incus update c v2", `"/opt/app/data" no longer leads to the disk "c-data"`)
	h.sh("incus stop c; "+regexp.MustCompile("incus config device set .*").FindString(said)+"; incus start c", "")
	h.sh("incus update c v2 2>&1", `not carried over: "/volume"$`)
	h.sh("incus exec c -- cat /volume/rows /opt/app/data/rows", "^one\ntwo$")
}

func TestPersistNeitherHidesNorOverwritesFiles(t *testing.T) {
	h := withApplications(t)
	h.launchScript("c", `mkdir -p /real; busybox ln -sfn /real /link; : >>/one; : >>/two
		: >/new; busybox mv /new /replaced || exit 1`+readyLoop,
		"-c", "oci.uid=0", "-c", "boot.autorestart=false")
	h.failsWith("incus persist c /etc/hosts", "generated at each start")
	h.sh("incus persist -q c /link /one /two; incus config device get c c-real path", "^/real$")
	h.sh(`incus exec c -- sh -c 'echo edited >/one'; incus stop --force c; incus config device remove -q c one
		incus persist -q c /one; incus storage volume file pull local c-files/one -`, "^edited$")
	const post = `incus query --wait -X POST /1.0/instances/c/persist -d '{"devices": {"d":
		{"type": "disk", "pool": "local", "source": "%s", "path": "/replaced"}}}'`
	h.failsWith(fmt.Sprintf(post, "c-files/one"), "already has")
	h.failsWith(fmt.Sprintf(post, "c-files"), "a whole volume cannot")
	h.failsWith("incus start c; incus persist c /replaced", "has exited after its restart")
}

func TestPersistSurvivesAClosedTerminal(t *testing.T) {
	h := withApplications(t)
	h.launchScript("c", `mkdir -p /data; trap 'echo stopping; until test -e /dev/shm/exit; do sleep 0.1; done; exit' TERM`+readyLoop,
		"-c", "oci.uid=0")
	h.sh(`cd `+t.TempDir()+`; mkfifo output; true <output & incus persist c /data >output 2>&1 & client=$!
		until incus console c --show-log | grep -q stopping; do kill -0 $client; sleep 0.1; done
		kill -HUP $client; incus exec c -- sh -c 'echo >/dev/shm/exit' </dev/null || true
		wait $client || true`, "")
	h.await("incus list -f csv -c s,devices:c-data.path", "^RUNNING,/data$")
}

package registry

import (
	"archive/tar"
	"strings"
	"testing"
)

// A LookAlike is an image that needs from the runtime what some popular images need. It has none of their files.
type LookAlike struct {
	// Name is that of the first image that it stands for.
	Name string
	// Flags are the last arguments of incus launch.
	Flags string
	Image Image
	// Steps test a running container of the image, which is named c and has an IPv4 address.
	Steps []Step
}

// A Step is a shell script for the container's host, and a regular expression for its output.
type Step struct {
	Script, Want string
	// Repeat says that the script only reads, and is repeated until its output matches.
	Repeat bool
}

func logs(want string) Step { return Step{"incus console c --show-log", want, true} }

func serves(port, want string) Step {
	return Step{"incus exec c -- /busybox wget -qO- http://127.0.0.1:" + port + "/", want, true}
}

func stops(log, code string) Step {
	return Step{
		Script: "incus stop -q c --timeout 300; incus console c --show-log; incus info c", Want: "(?s)" + log + ".*Last Exit: code " + code + " ",
	}
}

func script(name, body string) File {
	return File{Name: name, Body: "#!/bin/sh\nset -e\n" + body + "\n"}
}

func volumes(dirs ...string) map[string]struct{} {
	set := map[string]struct{}{}
	for _, dir := range dirs {
		set[dir] = struct{}{}
	}
	return set
}

const (
	// serve ends a script that stands for a server.
	serve = "\ntrap 'echo clean exit; exit 0' TERM; echo ready; while :; do sleep 1 & wait || true; done"
	// asWWWData runs a command as another user without a fork, as gosu and su-exec do.
	asWWWData = "exec setpriv --reuid www-data --regid www-data --init-groups "
	// netBindService is the extended attribute that setcap writes for cap_net_bind_service+ep.
	netBindService = "\x01\x00\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"
)

// LookAlikes returns images for the runtime needs of twenty popular ones. They need the layers of scripts/test-oci-images.
func LookAlikes(t testing.TB) []LookAlike {
	t.Helper()
	page := File{Name: "www/index.html", Body: "page"}
	common := []File{{Name: "busybox", Body: busybox(t)}, page}
	for _, program := range strings.Fields("chown chroot cp grep hostname httpd id ls mkdir nc sed sleep") {
		common = append(common, Symlink("usr/local/bin/"+program, "/busybox"))
	}
	base := debianWith(t, "tools", Minimal, Config{}, common...)
	image := func(config Config, files ...File) Image {
		i := base.With(Files(t, files...))
		i.Config = config
		return i
	}
	entry := func(config Config, body string, files ...File) Image {
		config.Entrypoint = []string{"/entry"}
		return image(config, append(files, script("entry", body))...)
	}
	cleanly := []Step{logs("ready"), stops("clean exit", "0")}
	healthy := Step{Script: "incus wait c healthy --timeout 120"}
	return []LookAlike{
		postgreSQLWithDump(t),
		{"nginx", "", Nginx(t, Minimal).With(Files(t, common...)), []Step{
			serves("80", "Welcome to nginx"), {Script: "incus signal c HUP"}, logs("reconfiguring"), stops("SIGQUIT", "0"),
		}},
		// SIGWINCH is the stop signal, and the manuals run commands as a named user in the WORKDIR.
		{"httpd", "", image(
			Config{Cmd: []string{"apache2", "-f", "/httpd.conf", "-DFOREGROUND"}, StopSignal: "SIGWINCH", WorkingDir: "/www"},
			File{Name: "httpd.conf", Body: apacheConfig}, script("www/occ", "id -un"),
		), []Step{
			serves("80", "^page$"),
			{Script: `incus query -X POST /1.0/instances/c/console -d '{"width":91,"height":27}'`, Want: "Showing console"},
			{Script: "incus exec c --user www-data -- ./occ", Want: "^www-data$"},
			serves("80", "^page$"), stops("GET / .*caught SIGWINCH", "0"),
		}},
		// The script runs again as another user, uses process substitution, and stops a temporary server.
		{"mariadb", "", image(Config{Cmd: []string{"bash", "-e", "/entry"}, Volumes: volumes("/db")}, Dir("db"), script("entry",
			`if [ $UID = 0 ]; then chown www-data: /db; `+asWWWData+`bash -e /entry; fi
			sleep 1000 & server=$!; cat <(echo tables) >/db/system; kill $server; wait; cat /db/system`+serve),
		), []Step{logs("tables\nready"), stops("clean exit", "0")}},
		// Also postgres and mongo. The temporary server is a daemon, which the script must reap as PID 1. The server's user reads
		// a secret, and keeps the socket in a directory that the image has in /run.
		{"mysql", "--file /etc/passwd:/run/secrets/password", image(Config{Cmd: []string{"bash", "-e", "/entry"}}, script("entry",
			`[ $UID != 0 ] || `+asWWWData+`bash -e /entry
			grep -q root /run/secrets/password; (sleep 1000 & echo $! >/var/run/db/pid); server=$(cat /run/db/pid)
			kill -KILL $server; while [ -e /proc/$server ]; do sleep 1; done`+serve),
			File{Name: "run/db", Type: tar.TypeDir, UID: 33}), cleanly},
		// Also wordpress. The script installs the application into its volume, which must be empty, and draws random keys.
		{"nextcloud", "--volume site:/site", entry(Config{WorkingDir: "/site", Volumes: volumes("/site")},
			`test -z "$(ls -A)"; test $(stat -c %U:%a .) = www-data:1777; cp -a /www/index.html .; chown -R www-data .
			/busybox head -c 16 /dev/urandom >key; `+asWWWData+"httpd -f",
			File{Name: "site", Type: tar.TypeDir, UID: 33, Mode: 0o1777}), []Step{serves("80", "^page$"), stops("", "143")}},
		// The format of the log depends on a terminal. The script passes one capability on, and drops the others for good.
		{"redis", "", entry(Config{WorkingDir: "/data"}, `test ! -t 1; test ! -t 2; test $(umask) = 0022; chown www-data .
			only=-all,+sys_resource; `+asWWWData+"--no-new-privs --bounding-set $only --inh-caps $only --ambient-caps $only /server",
			script("server", ": >dump; grep CapEff /proc/$$/status"+serve)), []Step{logs(`\s0+1000000\nready`), stops("clean exit", "0")}},
		// The program has a file capability in its layer.
		{"caddy", "-c oci.uid=1000", entry(Config{}, "/opt/cat /proc/self/status"+serve,
			File{Name: "opt/cat", Body: busybox(t), Attributes: map[string]string{"security.capability": netBindService}},
		), []Step{logs(`(?s)CapEff:\s0+400\n.*ready`), stops("clean exit", "0")}},
		// Also the databases. The script passes options on to the program, in place of the image's command.
		{"traefik", "-- --ping '--rule=a b'", entry(Config{Cmd: []string{"default"}}, `printf '[%s]' "$@"`+serve),
			[]Step{logs(`^\[--ping\]\[--rule=a b\]ready`), stops("clean exit", "0")}},
		// Also mariadb. The scripts look for IPv6, and for the limits of their cgroup.
		{"nginx-scripts", "-c limits.cpu.allowance=150ms/100ms", entry(Config{},
			`test -f /proc/net/if_inet6; grep -q ':/$' /proc/self/cgroup; grep -q cgroup /etc/mtab
			cd /sys/fs/cgroup; cat cpu.max 2>/dev/null || cat cpu/cpu.cfs_quota_us`+serve), []Step{logs(`(?s)^150000\s.*ready`)}},
		// Root gives its streams to the server's user, who opens them by name. The host name resolves to the NIC's address.
		{"mongo", "", entry(Config{Volumes: volumes("/data/db", "/data/configdb")},
			"hostname -i | grep -v ^127; chown www-data /data/db /data/configdb /proc/$$/fd/1 /proc/$$/fd/2; "+asWWWData+"/server",
			script("server", "exec >/proc/$$/fd/1"+serve)), cleanly},
		// No script runs as root, so the volume must get its owner from the image.
		{"prometheus", "--volume series:/series", entry(Config{User: "nobody", WorkingDir: "/series", Volumes: volumes("/series")},
			": >lock; trap 'echo reloaded >/proc/1/fd/1' HUP"+serve, File{Name: "series", Type: tar.TypeDir, UID: 65534}), []Step{
			logs("ready"), {Script: "incus exec c -- /busybox kill -HUP 1"}, logs("reloaded"), stops("clean exit", "0"),
		}},
		// The user is not in /etc/passwd, and writes through the group root.
		{"grafana", "", entry(Config{User: "472"}, `test $(id -u):$(id -g) = 472:0; grep '^Groups:.0' /proc/$$/status; : >/state/db`+serve,
			File{Name: "state", Type: tar.TypeDir, Mode: 0o770}), cleanly},
		// No layer has the directory of the VOLUME. sshd needs chroot and pseudoterminals.
		{"gitea", "--volume repositories:/data", entry(Config{Volumes: volumes("/data")},
			"chroot / id; : </dev/ptmx; ("+asWWWData+"ls /data); exec s6-svscan /services", script("services/web/run", serve)), cleanly},
		// Also home-assistant. A wrapper executes an init that must be PID 1, and that runs programs from /run. A variable
		// changes the ID of the server's user, and a file of the host is mounted, as the manuals do with its time zone.
		{"linuxserver", "-c environment.PUID=1234 --volume /etc/passwd:/etc/localtime:ro", entry(Config{},
			`grep -q root /etc/localtime; sed -i s/:33:33:/:$PUID:33:/ /etc/passwd; test $(id -u www-data) = 1234
			echo 192.0.2.9 extra >>/etc/hosts; exec ./init`,
			File{Name: "usr/share/UTC"}, Symlink("etc/localtime", "/usr/share/UTC"), script("web/run", serve),
			script("init", "[ $$ = 1 ] || exit 100; mkdir /run/service; /busybox cp -r /web /run/service; exec s6-svscan /run/service")), cleanly},
		// A user gets file capabilities, shares memory, and listens on port 53.
		{"pihole", "", entry(Config{}, `echo nameserver 127.0.0.1 >/etc/resolv.conf; setcap cap_net_admin+ep /usr/bin/cat
			capsh --user=www-data -- -c ': >/dev/shm/queries && cat /proc/self/status; httpd -f -p 53 -h /www'`), []Step{
			logs(`CapEff:\s0+1000\n`), serves("53", "^page$"), stops("", "143"),
		}},
		// The health check is a script that uses a variable of the image, and the name localhost. The manual selects another user.
		{"jellyfin", "-c oci.uid=1000 -c oci.gid=1000 --volume library:/config", entry(Config{
			Env: []string{"URL=http://localhost:8096/"}, Healthcheck: &Healthcheck{Test: []string{"CMD-SHELL", "/busybox wget -qO- $URL"}},
		}, ": >/config/db; httpd -p 8096 -h /www"+serve, File{Name: "config", Type: tar.TypeDir, Mode: 0o777}), []Step{healthy}},
		// The image has a health check, and the program has a handler below a shell that has none.
		{"vaultwarden", "", image(Config{
			Cmd:         []string{"/bin/sh", "-c", "httpd -h /www; /server; true"},
			Healthcheck: &Healthcheck{Test: []string{"CMD", "/busybox", "wget", "-qO-", "http://127.0.0.1/"}},
		}, script("server", serve)), []Step{logs("ready"), healthy, stops("clean exit", "143")}},
		// The WORKDIR is the private home of the image's user, and another user runs the program.
		{"distroless", "-c oci.uid=1000", Scratch(t, Config{
			Cmd: []string{"/busybox", "httpd", "-fh", "/www"}, User: "65532", WorkingDir: "/home",
			Healthcheck: &Healthcheck{Test: []string{"CMD", "/busybox", "true"}},
		}).With(Files(t, page, File{Name: "home", Type: tar.TypeDir, UID: 65532, Mode: 0o700})), []Step{serves("80", "^page$"), healthy}},
		// A static program without a shell, /etc or /tmp.
		{"scratch", "", Scratch(t, Config{Cmd: []string{"/busybox", "httpd", "-fh", "/www"}, User: "65532"}).With(Files(t, page)),
			[]Step{serves("80", "^page$"), stops("", "143")}},
		// The default handler of Node.js raises the signal again, which the kernel discards for PID 1.
		{"node", "", image(Config{Cmd: []string{"/server"}},
			script("server", "trap 'trap - TERM; kill $$' TERM; echo ready; while :; do sleep 1 & wait || true; done")),
			[]Step{logs("^ready$"), stops("ready", "143")}},
		// tini warns unless it is PID 1, and receives signals without a handler.
		{"tini", "", image(Config{Cmd: []string{"tini", "--", "/server"}}, script("server", "trap 'echo reloaded' HUP"+serve)), []Step{
			logs("^ready$"), {Script: "incus signal c HUP"}, logs("reloaded"), stops("clean exit", "0"),
		}},
		{"debian", "", image(Config{Cmd: []string{"bash"}}), []Step{logs("bash.*#"), stops("", "129")}},
	}
}

const apacheConfig = `ServerRoot /usr/lib/apache2
LoadModule mpm_prefork_module modules/mod_mpm_prefork.so
LoadModule authz_core_module modules/mod_authz_core.so
LoadModule dir_module modules/mod_dir.so
ServerName localhost
Listen 80
User www-data
Group www-data
DefaultRuntimeDir /run
PidFile /run/httpd.pid
DocumentRoot /www
ErrorLog /proc/self/fd/2
CustomLog /proc/self/fd/1 "%r"
`

// postgreSQLWithDump loads a dump before it opens its port. On a terminal, psql would show the result in a pager that never exits.
func postgreSQLWithDump(t testing.TB) LookAlike {
	image := PostgreSQL(t, Minimal).With(Files(t,
		File{Name: "busybox", Body: busybox(t)}, File{Name: "dump.sql", Body: "SELECT generate_series(1, 200);"},
		script("load", `postgres -c listen_addresses= & until pg_isready; do /busybox sleep 1; done
			PAGER='/busybox sleep 10000' psql -f /dump.sql; kill -INT $!; wait; exec postgres`)))
	image.Config.Cmd = []string{"/load"}
	return LookAlike{"postgres", "", image, []Step{logs(`(?s)200 rows.*IPv4.*ready to accept`), stops("IPv4.*fast shutdown", "0")}}
}

package registry

import (
	"archive/tar"
	"strings"
	"testing"
)

// A LookAlike is an image that needs from the runtime what some popular images need. It has none of their files.
type LookAlike struct {
	// Name is that of the first image that it stands for.
	Name  string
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
)

// LookAlikes returns images for the runtime needs of twenty popular ones. They need the layers of scripts/test-oci-images.
func LookAlikes(t testing.TB) []LookAlike {
	t.Helper()
	page := File{Name: "www/index.html", Body: "page"}
	common := []File{{Name: "busybox", Body: busybox(t)}, page}
	for _, program := range strings.Fields("chown grep httpd id mkdir nc sleep") {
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
	return []LookAlike{
		postgreSQLWithDump(t),
		{"nginx", Nginx(t, Minimal).With(Files(t, common...)), []Step{
			serves("80", "Welcome to nginx"), {Script: "incus signal c HUP"}, logs("reconfiguring"), stops("SIGQUIT", "0"),
		}},
		// Also wordpress and nextcloud. SIGWINCH is the stop signal, and the manuals run commands as a named user in the WORKDIR.
		{"httpd", image(
			Config{Cmd: []string{"apache2", "-f", "/httpd.conf", "-DFOREGROUND"}, StopSignal: "SIGWINCH", WorkingDir: "/www"},
			File{Name: "httpd.conf", Body: apacheConfig}, script("www/occ", "id -un"),
		), []Step{
			serves("80", "^page$"),
			{Script: `incus query -X POST /1.0/instances/c/console -d '{"width":91,"height":27}'`, Want: "Showing console"},
			{Script: "incus exec c --user www-data -- ./occ", Want: "^www-data$"},
			serves("80", "^page$"), stops("GET / .*caught SIGWINCH", "0"),
		}},
		// Also mysql. The script runs again as another user, uses process substitution, and stops a temporary server.
		{"mariadb", image(Config{Cmd: []string{"bash", "-e", "/entry"}, Volumes: volumes("/db")}, Dir("db"), script("entry",
			`if [ $UID = 0 ]; then chown www-data: /db; `+asWWWData+`bash -e /entry; fi
			sleep 1000 & server=$!; cat <(echo tables) >/db/system; kill $server; wait; cat /db/system`+serve),
		), []Step{logs("tables\nready"), stops("clean exit", "0")}},
		// Also caddy. The format of the log depends on a terminal.
		{"redis", entry(Config{WorkingDir: "/data"}, "test ! -t 1; test ! -t 2; : >dump"+serve), cleanly},
		// Root gives its streams to the server's user, who opens them by name.
		{"mongo", entry(Config{Volumes: volumes("/data/db", "/data/configdb")},
			"chown www-data /proc/$$/fd/1 /proc/$$/fd/2; "+asWWWData+"/server", script("server", "exec >/proc/$$/fd/1"+serve)), cleanly},
		{"prometheus", entry(Config{User: "nobody"}, "trap 'echo reloaded >/proc/1/fd/1' HUP"+serve), []Step{
			logs("ready"), {Script: "incus exec c -- /busybox kill -HUP 1"}, logs("reloaded"), stops("clean exit", "0"),
		}},
		// The user is not in /etc/passwd, and writes through the group root.
		{"grafana", entry(Config{User: "472"}, `test $(id -u):$(id -g) = 472:0; : >/state/db`+serve,
			File{Name: "state", Type: tar.TypeDir, Mode: 0o770}), cleanly},
		{"gitea", entry(Config{}, "exec s6-svscan /services", script("services/web/run", serve)), cleanly},
		// Also home-assistant. A wrapper executes an init that must be PID 1, and that runs programs from /run.
		{"linuxserver", entry(Config{}, "echo 192.0.2.9 extra >>/etc/hosts; exec ./init", script("web/run", serve),
			script("init", "[ $$ = 1 ] || exit 100; mkdir /run/service; /busybox cp -r /web /run/service; exec s6-svscan /run/service")), cleanly},
		// A user gets file capabilities, and listens on port 53.
		{"pihole", entry(Config{}, `echo nameserver 127.0.0.1 >/etc/resolv.conf; setcap cap_net_admin+ep /usr/bin/cat
			capsh --user=www-data -- -c 'cat /proc/self/status; httpd -f -p 53 -h /www'`), []Step{
			logs(`CapEff:\s0+1000\n`), serves("53", "^page$"), stops("", "143"),
		}},
		// Also jellyfin. The image has a health check, and the program has a handler below a shell that has none.
		{"vaultwarden", image(Config{
			Cmd:         []string{"/bin/sh", "-c", "httpd -h /www; /server; true"},
			Healthcheck: &Healthcheck{Test: []string{"CMD", "/busybox", "wget", "-qO-", "http://127.0.0.1/"}},
		}, script("server", serve)), []Step{logs("ready"), {Script: "incus wait c healthy --timeout 120"}, stops("clean exit", "143")}},
		// Also distroless images and traefik: a static program without a shell, /etc or /tmp.
		{"scratch", Scratch(t, Config{Cmd: []string{"/busybox", "httpd", "-fh", "/www"}, User: "65532"}).With(Files(t, page)),
			[]Step{serves("80", "^page$"), stops("", "143")}},
		// tini warns unless it is PID 1, and receives signals without a handler.
		{"tini", image(Config{Cmd: []string{"tini", "--", "/server"}}, script("server", "trap 'echo reloaded' HUP"+serve)), []Step{
			logs("^ready$"), {Script: "incus signal c HUP"}, logs("reloaded"), stops("clean exit", "0"),
		}},
		{"debian", image(Config{Cmd: []string{"bash"}}), []Step{logs("bash.*#"), stops("", "129")}},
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
	return LookAlike{"postgres", image, []Step{logs(`(?s)200 rows.*IPv4.*ready to accept`), stops("IPv4.*fast shutdown", "0")}}
}

package registry

import (
	"archive/tar"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"incusd/internal/testenv/poll"
)

// A Debian is the configuration of Debian's docker-registry, with TLS and a password for all repositories.
type Debian struct {
	// Command runs the registry. The test starts it, so that it can choose the network namespace.
	Command []string
	// Dir has config.yml and the other files of the registry, and its images.
	Dir string
	// CertificateFile has the self-signed certificate.
	CertificateFile string

	url   string
	roots *x509.CertPool
}

// NewDebian configures a registry that listens at an address of the network "tcp" or "unix", and that clients know by host, an IP
// address with a port. It skips the test if docker-registry is not installed.
func NewDebian(t testing.TB, network, address, host string) Debian {
	t.Helper()
	program, err := exec.LookPath("docker-registry")
	if err != nil {
		t.Skip(err)
	}
	dir := t.TempDir()
	d := Debian{Command: []string{program, "serve", dir + "/config.yml"}, Dir: dir, CertificateFile: dir + "/cert.pem", url: "https://" + host}
	certificate, key := selfSigned(t, host)
	d.roots = x509.NewCertPool()
	d.roots.AppendCertsFromPEM(certificate)
	hash, err := bcrypt.GenerateFromPassword([]byte(Password), bcrypt.MinCost)
	must(t, err)
	const config = `version: 0.1
log: {level: error, accesslog: {disabled: true}}
storage: {filesystem: {rootdirectory: %[1]s/data}}
auth: {htpasswd: {realm: tests, path: %[1]s/htpasswd}}
http: {net: %[2]s, addr: %[3]q, secret: tests, tls: {certificate: %[1]s/cert.pem, key: %[1]s/key.pem}}
`
	for name, content := range map[string][]byte{
		"config.yml": fmt.Appendf(nil, config, dir, network, address), "htpasswd": fmt.Appendf(nil, "%s:%s\n", Username, hash),
		"cert.pem": certificate, "key.pem": key,
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	return d
}

// Pusher waits until dial reaches the registry, and returns a Pusher that uses dial.
func (d Debian) Pusher(t testing.TB, dial func(ctx context.Context, network, address string) (net.Conn, error)) Pusher {
	t.Helper()
	transport := &http.Transport{DialContext: dial, TLSClientConfig: &tls.Config{RootCAs: d.roots}, DisableKeepAlives: true}
	client := http.Client{Transport: transport, Timeout: time.Minute}
	poll.Require(t, time.Minute, "docker-registry answers", func() error {
		response, err := client.Get(d.url + "/v2/")
		if err == nil {
			response.Body.Close()
		}
		return err
	})
	return Pusher{URL: d.url, Transport: transport}
}

func selfSigned(t testing.TB, host string) (certificate, key []byte) {
	t.Helper()
	ip, _, err := net.SplitHostPort(host)
	must(t, err)
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{
		IPAddresses: []net.IP{net.ParseIP(ip)}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
	}
	certificate, err = x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	must(t, err)
	key, err = x509.MarshalPKCS8PrivateKey(private)
	must(t, err)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
}

// An Extent says how much of Debian an image has.
type Extent int

const (
	// Whole is the base system with the package.
	Whole Extent = iota
	// Minimal is the package's programs, their libraries and a shell. An emulated guest needs too long to pull more.
	Minimal
)

// debianWith returns an image of Debian 13 with a package that scripts/test-oci-images has installed, and with more files.
func debianWith(t testing.TB, name string, extent Extent, config Config, more ...File) Image {
	t.Helper()
	cache, err := os.UserCacheDir()
	must(t, err)
	image := Image{Config: config}
	files := []string{"trixie.tar", "oci-" + name + ".tar"}
	if extent == Minimal {
		files = []string{"oci-" + name + "-minimal.tar"}
	}
	for _, file := range files {
		archive, err := os.ReadFile(filepath.Join(cache, "incusd-test", file))
		if err != nil {
			t.Fatalf("%v; scripts/test-oci-images creates it", err)
		}
		image = image.With(Zstd(t, archive))
	}
	return image.With(Files(t, more...))
}

const nginxConfig = `pid /tmp/nginx.pid;
error_log /var/log/nginx/error.log notice;
events {}
http {
    access_log /var/log/nginx/access.log;
    server {
        listen 80;
        root /var/www/html;
        index index.nginx-debian.html;
    }
}
`

// Nginx returns an image that serves Debian's welcome page on port 80. It runs as www-data, and its logs are links to the standard
// streams.
func Nginx(t testing.TB, extent Extent) Image {
	t.Helper()
	const wwwData = 33
	config := Config{Cmd: []string{"nginx", "-g", "daemon off;"}, User: "www-data", StopSignal: "SIGQUIT"}
	return debianWith(t, "nginx", extent, config,
		File{Name: "etc/nginx/nginx.conf", Body: nginxConfig, Mode: 0o644},
		File{Name: "var/lib/nginx", Type: tar.TypeDir, UID: wwwData, GID: wwwData},
		Symlink("var/log/nginx/access.log", "/dev/stdout"), Symlink("var/log/nginx/error.log", "/dev/stderr"))
}

// PostgreSQLData is the VOLUME of the PostgreSQL image.
const PostgreSQLData = "/var/lib/postgresql/data"

const postgreSQLEntry = `#!/bin/sh
set -e
if [ "$(id -u)" = 0 ]; then
    mkdir -p /run/postgresql
    chown -R postgres: "$PGDATA" /run/postgresql
    chmod 700 "$PGDATA"
    exec setpriv --reuid postgres --regid postgres --init-groups "$0" "$@"
fi
PATH=$(echo /usr/lib/postgresql/*/bin):$PATH
[ -s "$PGDATA/PG_VERSION" ] || initdb --auth trust
exec "$@"
`

// PostgreSQL returns an image whose entry script drops its privileges, creates a database in an empty VOLUME, and starts the server.
func PostgreSQL(t testing.TB, extent Extent) Image {
	t.Helper()
	config := Config{
		Entrypoint: []string{"entry.sh"}, Cmd: []string{"postgres"}, Env: []string{"PGDATA=" + PostgreSQLData}, StopSignal: "SIGINT",
		Volumes: map[string]struct{}{PostgreSQLData: {}},
	}
	return debianWith(t, "postgresql", extent, config, File{Name: "usr/local/bin/entry.sh", Body: postgreSQLEntry}, Dir(PostgreSQLData))
}

// dockerPostgreSQLEntry has the conventions of Docker's official image that docs/how-to/postgresql.md relies on.
const dockerPostgreSQLEntry = `#!/bin/sh
set -e
[ "$1" = postgres ] || exec "$@"
[ "$(id -u)" != 0 ] || exec gosu postgres "$0" "$@"
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" >/tmp/password
    initdb --auth trust --pwfile /tmp/password --set listen_addresses='*'
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
    for script in /docker-entrypoint-initdb.d/*.sh; do
        [ ! -e "$script" ] || . "$script"
    done
fi
exec "$@"
`

const gosu = `#!/bin/sh
user=$1
shift
exec setpriv --reuid "$user" --regid "$user" --init-groups "$@"
`

// PostgreSQLWithDockerLayout returns an image of Debian's PostgreSQL with the paths, variables and init scripts of postgres:18.
func PostgreSQLWithDockerLayout(t testing.TB) Image {
	t.Helper()
	const volume = "/var/lib/postgresql"
	config := Config{
		Entrypoint: []string{"entry.sh"}, Cmd: []string{"postgres"}, StopSignal: "SIGINT", Volumes: map[string]struct{}{volume: {}},
		Env: []string{"PGDATA=" + volume + "/18/docker", "PATH=/usr/local/bin:/usr/bin:/usr/lib/postgresql/17/bin", "PAGER=cat"},
	}
	return debianWith(t, "postgresql", Minimal, config,
		File{Name: "usr/local/bin/entry.sh", Body: dockerPostgreSQLEntry}, File{Name: "usr/local/bin/gosu", Body: gosu},
		File{Name: volume[1:], Type: tar.TypeDir, Mode: 0o1777}, File{Name: "run/postgresql", Type: tar.TypeDir, Mode: 0o1777},
		Dir("docker-entrypoint-initdb.d"))
}

// Caddy returns an image of Debian's Caddy with the command and the directories of Docker's official image.
func Caddy(t testing.TB) Image {
	t.Helper()
	config := Config{
		Cmd: []string{"caddy", "run", "--config", "/etc/caddy/Caddyfile", "--adapter", "caddyfile"},
		Env: []string{"XDG_CONFIG_HOME=/config", "XDG_DATA_HOME=/data"},
	}
	return debianWith(t, "caddy", Minimal, config, Dir("config"), Dir("data"), Dir("etc/caddy"))
}

package web

import (
	"crypto/ed25519"
	"crypto/sha1"
	"encoding/base64"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"

	"incusd/internal/testenv/loopback"
	"incusd/test/internal/servers"
)

// storageSecret needs quoting in a recovery kit, and escaping in a URL.
const storageSecret = "it's/a$secret"

// A backend is a storage server, as the form "Add a repository" describes it.
type backend struct {
	// prefix is that of restic's URLs, and the value of the form's field "backend".
	prefix, address string
	// fields are the other fields for a successful login.
	fields []string
	// mistake is a field with a wrong value, and refusal matches the resulting error.
	mistake, refusal string
}

//test:long
func TestRepositoriesOnServersAreAddedAndUsed(t *testing.T) {
	servers.Need(t, "restic", "restic-rest-server", "ssh", "weed")
	overSSH, sshConfig := serveSFTP(t) // the servers start first, so that they outlive the daemon
	backends := []backend{serveREST(t), overSSH, serveS3(t)}
	s := newCluster(t, 1, 1)[0]

	host := newHost(s) // the daemon gets its own /etc, and the configuration of this machine's ssh stays as it is
	sshDir := filepath.Join(filepath.Dir(host.Program()), "etc/ssh")
	must(t, os.Mkdir(sshDir, 0o755))
	must(t, os.WriteFile(filepath.Join(sshDir, "ssh_config"), []byte(sshConfig), 0o644))
	must(t, host.Boot())
	s.Stop(syscall.SIGTERM)
	startOn(host, s)

	b := administrator(s)
	b.follow("backups")
	for _, server := range backends {
		name := strings.TrimSuffix(server.prefix, ":")
		t.Log(name)
		addAfterRefusal(s, b, name, server)
		backUpAndRestore(s, b, name)
		b.act("Remove the repository "+name, "only the recovery kit")
	}
}

// addAfterRefusal also requires that the daemon accepts the kit that the page has written.
func addAfterRefusal(s *servers.Server, b *browser, name string, server backend) {
	correct := append([]string{"address=" + server.address}, server.fields...)
	b.begin("Add a repository", slices.Concat([]string{"name=" + name, "backend:" + server.prefix}, correct)...)
	b.fill(server.mistake, "saved")
	b.isRefused(server.refusal)
	b.fill(correct...)
	b.sees("dialog [type=submit]:disabled", "Add") // the saved kit has the mistake
	b.fill("saved")
	kit := b.eval(`decodeURIComponent(document.querySelector("dialog a[download]").href.replace("data:text/plain,", ""))`)
	if text := b.sees("dialog", `(?s).*incus backup repo add.*`); strings.Contains(text, "$secret") {
		s.T.Errorf("the dialog shows the secret:\n%s", text)
	}
	b.confirm("Add a repository")
	b.sees("table[aria-label=Repositories] td:first-child small", "^"+regexp.QuoteMeta(server.prefix+server.address)+"$")

	file := filepath.Join(s.T.TempDir(), "kit.txt")
	must(s.T, os.WriteFile(file, []byte(kit), 0o600))
	b.begin("Confirm the recovery kit of " + name)
	b.use("dialog [type=file]", "value", object{"text": file})
	b.confirm("Confirm the recovery kit of " + name)
}

func backUpAndRestore(s *servers.Server, b *browser, repository string) {
	name := "on-" + repository
	s.Incus("launch", "tiny", name)
	s.Incus("exec", name, "--", "sh", "-c", "echo "+repository+" >/root/data")
	b.act("Back up "+name, "--repo "+repository)
	s.Incus("delete", name, "--force")
	b.visit("backups")
	b.act("Restore "+name, "")
	want(s, repository, "file pull "+name+"/root/data -")
	s.Incus("delete", name, "--force")
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// serve runs a script in a new directory until the test ends. The script must execute a server that listens on $HOST:$PORT.
func serve(t *testing.T, script string, env ...string) (address string) {
	address, err := loopback.Take()
	must(t, err)
	host, port, err := net.SplitHostPort(address)
	must(t, err)
	printed := servers.Background(t, append(env, "HOST="+host, "PORT="+port), "sh", "-ec", `cd "$0"; `+script, t.TempDir())
	servers.Eventually(t, "the storage server listens", func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return fmt.Errorf("%w: %s", err, printed())
		}
		return conn.Close()
	})
	return address
}

func serveREST(t *testing.T) backend {
	hash := sha1.Sum([]byte(storageSecret))
	address := serve(t, `echo "$ACCOUNT" >.htpasswd; exec restic-rest-server --listen "$HOST:$PORT" --path .`,
		"ACCOUNT=user:{SHA}"+base64.StdEncoding.EncodeToString(hash[:]))
	return backend{
		prefix: "rest:", address: "http://" + address + "/cluster",
		fields:  []string{"RESTIC_REST_USERNAME=user", "RESTIC_REST_PASSWORD=" + storageSecret},
		mistake: "RESTIC_REST_PASSWORD=mistyped", refusal: "refuses access",
	}
}

func serveS3(t *testing.T) backend {
	// SeaweedFS creates sockets with fixed names in /tmp.
	const script = `exec unshare --mount sh -ec 'mount --bind . /tmp; cd /tmp; exec weed server -dir=. -ip=$HOST -s3 -s3.port=$PORT \
		-s3.port.iceberg=0 -master.telemetry=false -master.volumeSizeLimitMB=16 -volume.max=32 -volume.minFreeSpace=0'`
	keys := []string{"AWS_ACCESS_KEY_ID=user", "AWS_SECRET_ACCESS_KEY=" + storageSecret}
	return backend{
		prefix: "s3:", address: "http://" + serve(t, script, keys...) + "/bucket/cluster", fields: keys,
		mistake: "AWS_SECRET_ACCESS_KEY=mistyped", refusal: "refuses access",
	}
}

// serveSFTP admits the account "user" without a key. It also returns the configuration with which ssh reaches the server.
func serveSFTP(t *testing.T) (server backend, sshConfig string) {
	dir := t.TempDir()
	_, key, err := ed25519.GenerateKey(nil)
	must(t, err)
	signer, err := ssh.NewSignerFromKey(key)
	must(t, err)
	config := &ssh.ServerConfig{NoClientAuth: true}
	config.AddHostKey(signer)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go serveSSHConnection(conn, config)
		}
	}()
	const options = "Port %d\nStrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nIdentityFile none\nLogLevel ERROR\n"
	return backend{
		prefix: "sftp:", address: "user@127.0.0.1:" + dir,
		mistake: "address=nobody@127.0.0.1:" + dir, refusal: "(?s)cannot be reached with ssh.*root must be able to log in",
	}, fmt.Sprintf(options, listener.Addr().(*net.TCPAddr).Port)
}

// serveSSHConnection ignores errors, because the client reports them.
func serveSSHConnection(conn net.Conn, config *ssh.ServerConfig) {
	defer conn.Close()
	server, channels, requests, err := ssh.NewServerConn(conn, config)
	if err != nil || server.User() != "user" {
		return
	}
	go ssh.DiscardRequests(requests)
	for offer := range channels {
		channel, requests, err := offer.Accept()
		if err != nil {
			return
		}
		if subsystem, ok := <-requests; ok {
			subsystem.Reply(true, nil)
		}
		if files, err := sftp.NewServer(channel); err == nil {
			files.Serve()
		}
		channel.Close()
	}
}

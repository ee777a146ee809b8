package restic_test

import (
	"crypto/ed25519"
	"crypto/sha1"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"

	"incusd/api"
	"incusd/internal/host/restic"
	"incusd/internal/testenv/loopback"
)

const serverSecret = "secret-of-the-tests"

// sshOptions make ssh ignore the configuration, the keys and the known hosts of the user.
var sshOptions = strings.Fields("-F/dev/null -oStrictHostKeyChecking=no -oUserKnownHostsFile=/dev/null -oIdentityFile=none")

func freeAddress(t *testing.T) string {
	address, err := loopback.Take()
	must(t, err)
	return address
}

// startServer runs a program until the test ends, and waits until it listens.
func startServer(t *testing.T, address, program string, args ...string) {
	if _, err := exec.LookPath(program); err != nil {
		t.Skip(err)
	}
	// SeaweedFS creates sockets with fixed names in /tmp.
	script := `[ "$0" != weed ] || mount --bind . /tmp && exec "$0" "$@"`
	cmd := exec.Command("unshare", append([]string{"--mount", "sh", "-c", script, program}, args...)...)
	runtime.LockOSThread() // the server dies with this thread, which the client must therefore not use up
	cmd.Dir, cmd.SysProcAttr = t.TempDir(), &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Env = []string{"AWS_ACCESS_KEY_ID=user", "AWS_SECRET_ACCESS_KEY=" + serverSecret, "PATH=" + os.Getenv("PATH")}
	must(t, cmd.Start())
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	eventually(t, program+" listens", func() bool {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	})
}

// serveREST moves the fixture's repository behind a REST server, and returns the server's address.
func (f *fixture) serveREST(args ...string) string {
	address, parent, hash := freeAddress(f.t), filepath.Dir(f.dir), sha1.Sum([]byte(serverSecret))
	write(f.t, parent+"/.htpasswd", "user:{SHA}"+base64.StdEncoding.EncodeToString(hash[:]))
	program := "restic-rest-server" // Debian's name
	if _, err := exec.LookPath(program); err != nil {
		program = "rest-server"
	}
	startServer(f.t, address, program, append(args, "--listen", address, "--path", parent)...)
	f.repo.URL = fmt.Sprintf("rest:http://user:%s@%s/repo", serverSecret, address)
	return address
}

// listen handles each connection to a new address in a goroutine.
func listen(t *testing.T, handle func(net.Conn)) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go func() {
				defer conn.Close()
				handle(conn)
			}()
		}
	}()
	return listener.Addr().String()
}

func hang(conn net.Conn) { io.Copy(io.Discard, conn) }

// listenSSH passes each session to serve, which stands for the subsystem.
func listenSSH(t *testing.T, serve func(ssh.Channel)) string {
	if _, err := exec.LookPath("ssh"); err != nil {
		t.Skip(err)
	}
	_, key, _ := ed25519.GenerateKey(nil)
	signer, err := ssh.NewSignerFromKey(key)
	must(t, err)
	config := &ssh.ServerConfig{NoClientAuth: true}
	config.AddHostKey(signer)
	return listen(t, func(conn net.Conn) {
		server, channels, requests, err := ssh.NewServerConn(conn, config)
		if err != nil || server.User() != "user" {
			return
		}
		go ssh.DiscardRequests(requests)
		for offer := range channels {
			if channel, requests, err := offer.Accept(); err == nil {
				(<-requests).Reply(true, nil)
				serve(channel)
			}
		}
	})
}

// roundTrip uses every kind of request to a repository.
func (f *fixture) roundTrip() {
	t, ctx, source, target := f.t, f.t.Context(), dirWith(f.t, 100_000), f.t.TempDir()
	first, s := f.save(small("web")), f.save(tree(source))
	must(t, f.Forget(ctx, f.repo, []string{first.ID}))
	must(t, f.Prune(ctx, f.repo))
	must(t, f.Check(ctx, f.repo, 1, 1, nil))
	expectSnapshots(t, f, f.repo, restic.Filter{}, s)
	refused(t, f.Dump(ctx, f.repo, unknownID, "root/data", io.Discard), api.NotFound)
	must(t, f.Forget(ctx, f.repo, []string{unknownID}))
	must(t, f.Restore(ctx, f.repo, restic.Restore{ID: s.ID, Path: "root", Dir: target}))
	if describe(t, source)["/data"] != describe(t, target)["/data"] {
		t.Error("the restored file differs")
	}
	missing := f.repo
	missing.URL += "-missing"
	_, err := f.Open(ctx, missing)
	refused(t, err, restic.ErrNoRepository)
}

func TestInitCreatesALocalRepository(t *testing.T) {
	f := newFixture(t)
	f.repo.URL = t.TempDir() + "/new"
	created, err := f.Init(t.Context(), f.repo)
	must(t, err)
	if opened, err := f.Open(t.Context(), f.repo); err != nil || opened != created {
		t.Errorf("created %s, and opened %s: %v", created, opened, err)
	}
}

func TestRESTRepository(t *testing.T) {
	f := newFixture(t)
	address := f.serveREST()
	f.roundTrip()
	f.repo.URL = "rest:http://" + address + "/repo"
	f.repo.Env = map[string]string{"RESTIC_REST_USERNAME": "user", "RESTIC_REST_PASSWORD": serverSecret}
	_, err := f.Open(t.Context(), f.repo)
	must(t, err)
	f.repo.Env["RESTIC_REST_PASSWORD"] = "wrong-of-the-tests"
	_, err = f.Open(t.Context(), f.repo)
	refusedWith(t, err, "refuses access")
}

// The test runs itself in a mount namespace, where it can replace the host's certificate authorities.
func TestRESTServerNeedsACertificateThatTheHostTrusts(t *testing.T) {
	const authorities = "/etc/ssl/certs"
	f := newFixture(t)
	if os.Getenv("OWN_MOUNTS") == "" {
		cmd := exec.CommandContext(t.Context(), "unshare", "--mount", os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "OWN_MOUNTS=true"), t.Output(), t.Output()
		must(t, cmd.Run())
		return
	}
	must(t, syscall.Mount("tmpfs", authorities, "tmpfs", 0, ""))
	address := f.serveREST()
	server := httptest.NewTLSServer(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address}))
	defer server.Close()
	f.repo.URL = fmt.Sprintf("rest:https://user:%s@%s/repo", serverSecret, server.Listener.Addr())
	_, err := f.Open(t.Context(), f.repo)
	refusedWith(t, err, "certificate")
	write(t, authorities+"/own.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	f.save(small("web"))
}

func refusedWith(t *testing.T, err error, text string) {
	t.Helper()
	refused(t, err, api.Unavailable)
	if !strings.Contains(err.Error(), text) {
		t.Fatalf("the error lacks %q", text)
	}
}

func TestAppendOnlyRepositoryTakesBackupsAndRefusesDeletions(t *testing.T) {
	f := newFixture(t)
	f.serveREST("--append-only")
	first, second := f.save(small("web")), f.save(small("web"))
	refusedWith(t, f.Forget(t.Context(), f.repo, []string{first.ID}), "refuses access")
	expectSnapshots(t, f, f.repo, restic.Filter{}, first, second)
	must(t, f.Check(t.Context(), f.repo, 0, 0, nil))
}

func TestSFTPRepository(t *testing.T) {
	f := newFixture(t)
	f.SetSSHOptions(sshOptions...)
	f.repo.URL = "sftp://user@" + listenSSH(t, func(channel ssh.Channel) {
		defer channel.Close()
		if server, err := sftp.NewServer(channel); err == nil {
			server.Serve()
		}
	}) + "/" + f.dir
	f.roundTrip()
}

func TestSFTPRepositoryIsOpenedWithTheFilesThatABackupSees(t *testing.T) {
	f := newFixture(t)
	f.repo.URL = "sftp://user@" + listenSSH(t, func(channel ssh.Channel) {
		defer channel.Close()
		if server, err := sftp.NewServer(channel); err == nil {
			server.Serve()
		}
	}) + "/" + f.dir
	config := t.TempDir() + "/config"
	write(t, config, "")
	f.SetSSHOptions(append([]string{"-F" + config}, sshOptions[1:]...)...)
	_, err := f.Snapshots(t.Context(), f.repo, restic.Filter{})
	must(t, err)
	_, err = f.Open(t.Context(), f.repo)
	refusedWith(t, err, "cannot be reached with ssh")
}

func TestRepositoryIsReachedThroughItsProxy(t *testing.T) {
	f := newFixture(t)
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: f.serveREST()})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !r.URL.IsAbs() {
			http.Error(w, "not a request for a proxy", http.StatusForbidden)
			return
		}
		forward.ServeHTTP(w, r)
	}))
	defer proxy.Close()
	// Go uses no proxy for a loopback address. Without the proxy, this address leads to the same server, which then refuses.
	f.repo.URL = fmt.Sprintf("rest:http://user:%s@0.0.0.0:%d/repo", serverSecret, proxy.Listener.Addr().(*net.TCPAddr).Port)
	f.repo.Env = map[string]string{"HTTP_PROXY": proxy.URL}
	f.save(small("web"))
}

//test:long
func TestS3Repository(t *testing.T) {
	f, address := newFixture(t), freeAddress(t)
	host, port, _ := net.SplitHostPort(address)
	startServer(t, address, "weed", "server", "-dir=.", "-ip="+host, "-s3", "-s3.port="+port, "-s3.port.iceberg=0",
		"-master.telemetry=false", "-master.volumeSizeLimitMB=16", "-volume.max=32", "-volume.minFreeSpace=0",
		"-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock")
	f.repo.URL = "s3:http://" + address + "/bucket/cluster"
	f.repo.Env = map[string]string{"AWS_ACCESS_KEY_ID": "user", "AWS_SECRET_ACCESS_KEY": serverSecret}
	_, err := f.Open(t.Context(), f.repo)
	refused(t, err, restic.ErrNoRepository)
	_, err = f.Init(t.Context(), f.repo)
	must(t, err)
	f.roundTrip()
	f.repo.Env["AWS_SECRET_ACCESS_KEY"] = "wrong-of-the-tests"
	_, err = f.Open(t.Context(), f.repo)
	refusedWith(t, err, "refuses access")
}

func TestSilentOrUnreachableServerFailsInBoundedTime(t *testing.T) {
	for _, form := range []string{"rest:http://user:" + serverSecret + "@%s/repo", "s3:http://%s/bucket", "sftp://user@%s//repo"} {
		for name, address := range map[string]string{"silent": listen(t, hang), "unreachable": freeAddress(t)} {
			t.Run(name+"-"+form[:2], func(t *testing.T) {
				f := newFixture(t)
				f.configure(restic.Config{Timeout: 2 * time.Second})
				f.SetSSHOptions(sshOptions...)
				f.repo.URL = fmt.Sprintf(form, address)
				if strings.HasPrefix(form, "s3") {
					f.repo.Env = map[string]string{"AWS_ACCESS_KEY_ID": "user", "AWS_SECRET_ACCESS_KEY": serverSecret}
				}
				f.failsSoon(func() error { _, err := f.Open(t.Context(), f.repo); return err })
				f.failsSoon(func() error { _, err := f.Backup(t.Context(), f.repo, small("web")); return err })
			})
		}
	}
}

// failsSoon allows for the time that restic gets to remove its lock. On its own, restic would retry for 15 minutes.
func (f *fixture) failsSoon(call func() error) {
	f.t.Helper()
	start := time.Now()
	err := call()
	if err == nil || time.Since(start) > 40*time.Second {
		f.t.Fatalf("got %v after %v", err, time.Since(start))
	}
	if api.AsError(err).Reason != api.Timeout {
		refused(f.t, err, api.Unavailable)
	}
	f.t.Log(err, time.Since(start))
}

func TestServerThatHangsDuringAnUploadFailsTheBackup(t *testing.T) {
	f := newFixture(t)
	f.configure(restic.Config{Timeout: 3 * time.Second})
	address := f.serveREST()
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address})
	var uploads atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || !strings.Contains(r.URL.Path, "/data/") {
			proxy.ServeHTTP(w, r)
			return
		}
		uploads.Add(1)
		io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	}))
	defer server.Close()
	f.repo.URL = strings.Replace(f.repo.URL, address, server.Listener.Addr().String(), 1)
	f.failsSoon(func() error { _, err := f.Backup(t.Context(), f.repo, tree(dirWith(t, 1<<20))); return err })
	if uploads.Load() == 0 || len(f.files("snapshots"))+len(f.files("locks")) > 0 {
		t.Errorf("%d uploads have left %v", uploads.Load(), f.files("*"))
	}
}

// A FUSE mount without a server blocks every access, as a network file system does.
func TestLocalRepositoryThatBlocksFailsInBoundedTime(t *testing.T) {
	f := newFixture(t)
	f.configure(restic.Config{Timeout: time.Second})
	device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		t.Skip("needs FUSE: ", err)
	}
	must(t, syscall.Mount("silent", f.dir, "fuse", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", device.Fd())))
	defer syscall.Unmount(f.dir, syscall.MNT_DETACH)
	defer device.Close()
	f.failsSoon(func() error { _, err := f.Open(t.Context(), f.repo); return err })
	f.failsSoon(func() error { _, err := f.Backup(t.Context(), f.repo, small("web")); return err })
}

//test:long
func TestLimitedUploadMayTakeLongerThanTheTimeout(t *testing.T) {
	f := newFixture(t)
	f.configure(restic.Config{Timeout: 20 * time.Second}) // reading the snapshot back gets a tenth, also on a busy host
	f.repo.UploadLimit = 256 << 10
	start := time.Now()
	f.save(tree(dirWith(t, 6<<20)))
	if took := time.Since(start); took < 21*time.Second { // the first second's worth is free
		t.Errorf("the upload took %v", took)
	}
}

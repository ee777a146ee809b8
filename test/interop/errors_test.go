package interop

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

// Scripts search Incus's errors for their last clause. Both daemons run testdata/errors.steps, so the clauses in it are
// Incus's, and ours contain them.
//
//test:long
func TestErrorsContainTheClausesOfIncus(t *testing.T) {
	servers.NeedContainers(t)
	if servers.Need(t, "dnsmasq", "nft", "pivot_root"); !ownnet.Inside() {
		t.Skip("the test has no network of its own")
	}
	script, err := os.ReadFile("testdata/errors.steps")
	if err != nil {
		t.Fatal(err)
	}
	debianClient, image := servers.IncusClientDir(t)+"/incus", servers.TinyImage(t)

	t.Run("incus", func(t *testing.T) {
		t.Parallel()
		dir, dial := startIncus(t)
		d := &daemon{t: t, isIncus: true, dir: dir, address: "127.0.0.1:8443", dial: dial, client: debianClient}
		d.run(string(script), image)
	})
	t.Run("ours", func(t *testing.T) {
		t.Parallel()
		s := servers.New(t, binaries.Dir, 1)[0]
		s.Start()
		t.Cleanup(func() { s.Stop(syscall.SIGTERM) })
		d := &daemon{t: t, dir: s.Dir, address: s.Address, dial: new(net.Dialer).DialContext, client: binaries.Dir + "/incus"}
		d.run(string(script), image)
	})
}

// A daemon is Incus's or ours, with its own client.
type daemon struct {
	t            *testing.T
	isIncus      bool
	dir, address string
	dial         dialFunc
	client       string
	conf         string // the client's configuration directory
}

// run executes a script in the format that testdata/errors.steps describes.
func (d *daemon) run(script, image string) {
	d.conf = d.t.TempDir()
	d.must("incus admin waitready --timeout 90")
	d.t.Cleanup(func() { d.try("incus stop --all --force") }) // after a failure
	d.must("incus remote generate-certificate")
	tarball, err := os.ReadFile(image)
	if err != nil {
		d.t.Fatal(err)
	}
	fingerprint := fmt.Sprintf("%x", sha256.Sum256(tarball))
	script = strings.NewReplacer("$IMAGE", image, "$FINGERPRINT", fingerprint, "$ADDRESS", d.address, "$CONF", d.conf).Replace(script)
	for line := range strings.Lines(script) {
		step, want, fails := strings.Cut(strings.TrimSpace(line), " => ")
		switch step = strings.TrimSpace(step); {
		case step == "" || step[0] == '#':
		case fails:
			d.expect(step, want)
		default:
			d.must(step)
		}
	}
}

func (d *daemon) must(step string) {
	if status, text := d.try(step); status != 0 {
		d.t.Fatalf("%s: %d %s", step, status, text)
	}
}

func (d *daemon) expect(step, want string) {
	statuses, clause, _ := strings.Cut(want, " ")
	theirs, wantStatus, differ := strings.Cut(statuses, "/")
	if d.isIncus || !differ {
		wantStatus = theirs
	}
	status, text := d.try(step)
	if strconv.Itoa(status) != wantStatus || !strings.Contains(text, clause) {
		d.t.Errorf("%s\n got %d %s\nwant %s %s", step, status, text, wantStatus, clause)
	}
}

// try executes a step, and returns its exit code or HTTP status with the error text. The status of a success is 0.
func (d *daemon) try(step string) (status int, text string) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	if args, ok := strings.CutPrefix(step, "incus "); ok {
		cmd := exec.CommandContext(ctx, d.client, strings.Fields(args)...)
		cmd.Env = append(os.Environ(), "INCUS_DIR="+d.dir, "INCUS_CONF="+d.conf, "LC_ALL=C")
		output, _ := cmd.CombinedOutput() // the exit code has the error
		return cmd.ProcessState.ExitCode(), strings.TrimSpace(string(output))
	}
	request, remote := strings.CutPrefix(step, "tls ")
	method, rest, _ := strings.Cut(request, " ")
	path, body, _ := strings.Cut(rest, " ")
	r := d.send(ctx, remote, method, path, body)
	if r.Operation == "" {
		return r.Code, r.Error
	}
	operation, _, _ := strings.Cut(r.Operation, "?")
	r = d.send(ctx, false, http.MethodGet, operation+"/wait", "")
	var result struct{ Err string }
	_ = json.Unmarshal(r.Metadata, &result) // an error response has no operation
	if text = cmp.Or(result.Err, r.Error); text == "" {
		return 0, ""
	}
	return http.StatusAccepted, text
}

type response struct {
	Code      int `json:"error_code"`
	Error     string
	Operation string
	Metadata  json.RawMessage
}

// send sends a request over the unix socket or, if remote is set, over TLS with the client's certificate.
func (d *daemon) send(ctx context.Context, remote bool, method, path, body string) (r response) {
	url, transport := "http://incus"+path, &http.Transport{DisableKeepAlives: true}
	transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(d.dir, "unix.socket"))
	}
	if remote {
		cert, err := tls.LoadX509KeyPair(d.conf+"/client.crt", d.conf+"/client.key")
		if err != nil {
			d.t.Fatal(err)
		}
		url, transport.DialContext = "https://"+d.address+path, d.dial
		transport.TLSClientConfig = &tls.Config{Certificates: []tls.Certificate{cert}, InsecureSkipVerify: true}
	}
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		d.t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := transport.RoundTrip(req)
	if err != nil {
		d.t.Fatalf("%s %s: %v", method, path, err)
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(resp.Body).Decode(&r); err != nil {
		d.t.Errorf("%s %s: %s: %v", method, path, resp.Status, err)
	}
	return r
}

// Package overload sends a real daemon the most expensive input, sixteen requests at once, and watches its memory.
package overload

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

const (
	concurrency = 16
	// memoryCap is enforced by a cgroup, and compared with the kernel's record of the daemon's peak resident memory.
	memoryCap = 512 << 20
	// existing is the name of the member, and of one object of most kinds.
	existing = "m1"
)

func TestMain(m *testing.M) { binaries.Main(m) }

type daemon struct {
	*servers.Server
	proc   string // its directory in /proc
	client *http.Client
}

func start(t *testing.T) *daemon {
	t.Setenv("GOGC", "") // the test scripts raise it
	group, groupErr := newMemoryGroup(t)
	members := servers.New(t, binaries.Dir, 1)
	servers.Form(members)
	d := &daemon{Server: members[0]}
	var info struct {
		Environment struct {
			PID int `json:"server_pid"`
		}
	}
	if err := d.Get("/1.0", &info); err != nil {
		t.Fatal(err)
	}
	if groupErr == nil {
		group.add(t, info.Environment.PID)
	} else {
		t.Logf("the daemon's memory is only measured, not capped: %v", groupErr)
	}
	d.proc = fmt.Sprintf("/proc/%d/", info.Environment.PID)
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(d.Dir, "unix.socket"))
	}
	d.client = &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}, Timeout: 10 * time.Minute}
	d.Incus("storage", "create", existing, "dir")
	return d
}

// send returns the beginning of the response to a request or, if that starts an operation, of the operation's result.
func (d *daemon) send(method, path, contentType string, body []byte) string {
	r, err := http.NewRequestWithContext(d.T.Context(), method, "http://incus"+path, bytes.NewReader(body))
	if err != nil {
		return err.Error()
	}
	r.Header.Set("Content-Type", contentType)
	response, err := d.client.Do(r)
	if err != nil {
		return err.Error() // the daemon may refuse a body before it is sent
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(response.Body, 4096))
	if response.StatusCode == http.StatusAccepted && bytes.Contains(text, []byte(`"class":"task"`)) {
		operation, _, _ := strings.Cut(response.Header.Get("Location"), "?")
		return d.send(http.MethodGet, operation+"/wait", "", nil)
	}
	return response.Status + " " + string(text)
}

// volley makes concurrent requests beside another client, checks the daemon's memory, and returns the responses.
func (d *daemon) volley(name string, request func(n int) string) string {
	d.T.Helper()
	responses := make([]string, concurrency)
	var requests sync.WaitGroup
	for n := range responses {
		requests.Go(func() { responses[n] = request(n) })
	}
	if _, err := d.Try(d.T.Context(), "list", "-c", "n"); err != nil {
		d.T.Errorf("%s: incus list: %v", name, err)
	}
	requests.Wait()
	peak := d.peak()
	d.T.Logf("%3d MiB  %s: %.3s", peak>>20, name, responses)
	if peak > memoryCap {
		d.T.Errorf("%s: the daemon took %d MiB", name, peak>>20)
	}
	return strings.Join(responses, "\n")
}

// peak returns the most resident memory since the last call, in bytes.
func (d *daemon) peak() int64 {
	d.T.Helper()
	status, _ := os.ReadFile(d.proc + "status")
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	var kibibytes int64
	if _, err := fmt.Sscan(rest, &kibibytes); err != nil {
		d.T.Fatal("the daemon has exited")
	}
	_ = os.WriteFile(d.proc+"clear_refs", []byte("5"), 0) // without the reset, the peak is that since the start
	return kibibytes << 10
}

func (d *daemon) require(name, responses, want string) {
	d.T.Helper()
	if !strings.Contains(responses, want) {
		d.T.Errorf("%s: no response has %q: %.1500s", name, want, responses)
	}
}

// repeated returns a text in which n items take the place of "@". In an item, "#" stands for its number.
func repeated(text, item string, n int) []byte {
	before, after, _ := strings.Cut(text, "@")
	head, tail, isNumbered := strings.Cut(item, "#")
	if !isNumbered {
		return []byte(before + strings.TrimSuffix(strings.Repeat(item, n), ",") + after)
	}
	out := []byte(before)
	for i := range n {
		out = append(strconv.AppendInt(append(out, head...), int64(i), 10), tail...)
	}
	return append(bytes.TrimSuffix(out, []byte(",")), after...)
}

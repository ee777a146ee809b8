// Package webdriver drives a headless Chromium or Firefox by the WebDriver protocol, for tests and benchmarks.
package webdriver

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

const timeout = 2 * time.Minute

// An Object is the body of a command.
type Object = map[string]any

// A Browser resolves no host name.
type Browser struct {
	Downloads string // the directory of the files that it saves

	driver *exec.Cmd
	url    string // of its session
}

// Start runs a browser with that home directory.
func Start(kind Kind, home string) (*Browser, error) {
	program, err := exec.LookPath(kind.Program)
	if err != nil {
		return nil, err
	}
	b := &Browser{Downloads: filepath.Join(home, "Downloads"), driver: exec.Command(kind.Driver, kind.driverArgs...)}
	if err := os.MkdirAll(b.Downloads, 0o700); err != nil {
		return nil, err
	}
	b.driver.Env = append(os.Environ(), "HOME="+home)
	b.driver.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	output, err := b.driver.StdoutPipe()
	if err != nil {
		return nil, err
	}
	start := (*exec.Cmd).Start
	if kind.Program == Chromium.Program && os.Geteuid() == 0 { // only root's tests create interfaces
		start = startWithoutNetworkChanges
	}
	if err := start(b.driver); err != nil {
		return nil, err
	}
	if err := b.connect(kind, output, program); err != nil {
		b.kill()
		return nil, err
	}
	return b, nil
}

func (b *Browser) connect(kind Kind, output io.Reader, program string) error {
	watchdog := time.AfterFunc(timeout, func() { _ = b.driver.Process.Kill() }) // it may have exited
	defer watchdog.Stop()
	for lines := bufio.NewScanner(output); b.url == ""; {
		if !lines.Scan() {
			return fmt.Errorf("%s has ended without announcing its port", kind.Driver)
		}
		if match := kind.announcement.FindStringSubmatch(lines.Text()); match != nil {
			b.url = "http://127.0.0.1:" + match[1]
		}
	}
	go io.Copy(io.Discard, output) //nolint:errcheck // it ends with the driver

	capabilities := kind.capabilities(program, b.Downloads)
	var session struct{ SessionID string }
	err := b.Do("POST", "/session", Object{"capabilities": Object{"alwaysMatch": capabilities}}, &session)
	b.url += "/session/" + session.SessionID
	return err
}

// Close ends the browser.
func (b *Browser) Close() error {
	defer b.kill()
	return b.Do("DELETE", "", nil, nil)
}

func (b *Browser) kill() {
	_ = syscall.Kill(-b.driver.Process.Pid, syscall.SIGKILL) // it may have exited
	_ = b.driver.Wait()                                      // the error names the signal
}

// Do sends a command of the session, and decodes its value into out, unless that is nil.
func (b *Browser) Do(method, path string, in Object, out any) error {
	var body bytes.Buffer
	if in != nil {
		if err := json.NewEncoder(&body).Encode(in); err != nil {
			return err
		}
	}
	req, err := http.NewRequest(method, b.url+path, &body)
	if err != nil {
		return err
	}
	resp, err := (&http.Client{Timeout: timeout}).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		said, _ := io.ReadAll(resp.Body) // as much as there is
		return fmt.Errorf("%s %s: %.300s", method, path, said)
	}
	return json.NewDecoder(resp.Body).Decode(&struct{ Value any }{out})
}

// Open loads a page.
func (b *Browser) Open(url string) error { return b.Do("POST", "/url", Object{"url": url}, nil) }

// Eval returns the value of a JavaScript expression as a string. It waits for a promise.
func (b *Browser) Eval(expression string) (value string, err error) {
	script := "return (async () => String(await (" + expression + ")))()"
	err = b.Do("POST", "/execute/sync", Object{"script": script, "args": []any{}}, &value)
	return value, err
}

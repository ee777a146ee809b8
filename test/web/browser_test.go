package web

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"incusd/test/servers"
)

var screenshots = flag.String("screenshots", "", "a folder for pictures of the page")

type object = map[string]any

// A browser is a headless Chromium, driven by the WebDriver protocol.
type browser struct {
	t   *testing.T
	url string // of its session
}

// newBrowser starts a browser with that home directory. It shows every server the certificate that it has there, if any,
// and resolves no name.
func newBrowser(t *testing.T, home string) *browser {
	servers.Need(t, "chromium", "chromedriver")
	program, _ := exec.LookPath("chromium")
	driver := servers.Background(t, []string{"HOME=" + home}, "chromedriver", "--port=0")
	b := &browser{t: t, url: "http://127.0.0.1:" + servers.Await(t, `successfully on port (\d+)\.`, driver)}
	args := []string{
		"--headless", "--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update",
		"--disable-dev-shm-usage", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*", "--window-size=1280,1150",
	}
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox")
	}
	anyCertificate := object{"*,*": object{"setting": object{"filters": []object{{}}}}}
	var session struct{ SessionID string }
	b.must("POST", "/session", object{"capabilities": object{"alwaysMatch": object{
		"acceptInsecureCerts": true,
		"goog:chromeOptions": object{
			"binary": program, "args": args, "prefs": object{"profile.content_settings.exceptions.auto_select_certificate": anyCertificate},
		},
	}}}, &session)
	b.url += "/session/" + session.SessionID
	t.Cleanup(func() { b.must("DELETE", "", nil, nil) })
	return b
}

func (b *browser) do(method, path string, in object, out any) error {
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
	resp, err := (&http.Client{Timeout: 2 * time.Minute}).Do(req)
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

func (b *browser) must(method, path string, in object, out any) {
	b.t.Helper()
	if err := b.do(method, path, in, out); err != nil {
		b.t.Fatal(err)
	}
}

func (b *browser) open(url string) { b.must("POST", "/url", object{"url": url}, nil) }

// eval returns the value of an expression as a text.
func (b *browser) eval(expression string) (value string) {
	b.must("POST", "/execute/sync", object{"script": "return String(await (" + expression + "))", "args": []any{}}, &value)
	return value
}

// sees waits until an element can be seen, with a text that matches. It returns the match of the pattern's last group.
func (b *browser) sees(selector, pattern string) string {
	b.t.Helper()
	return servers.Await(b.t, pattern, func() string {
		return b.eval(fmt.Sprintf(`[...document.querySelectorAll(%q)].filter(e => e.checkVisibility()).map(e => e.innerText || e.textContent)`, selector))
	})
}

// use acts on an element as a person does, as soon as that is possible.
func (b *browser) use(selector, action string, in object) {
	b.t.Helper()
	servers.Eventually(b.t, action+" of "+selector, func() error {
		var found struct {
			ID string `json:"element-6066-11e4-a52e-4f735466cecf"`
		}
		if err := b.do("POST", "/element", object{"using": "css selector", "value": selector}, &found); err != nil {
			return err
		}
		return b.do("POST", "/element/"+found.ID+"/"+action, in, nil)
	})
}

func (b *browser) click(selector string) { b.use(selector, "click", object{}) }

func (b *browser) enter(selector, text string) {
	b.use(selector, "clear", object{})
	b.use(selector, "value", object{"text": text})
}

// requireNoErrors fails if a script has failed, or has tried what the page's policy forbids.
func (b *browser) requireNoErrors() {
	var lines []struct{ Source, Message string }
	b.must("POST", "/se/log", object{"type": "browser"}, &lines)
	for _, line := range lines {
		if line.Source != "network" { // refusals of the API are shown on the page
			b.t.Errorf("the browser says: %+v", line)
		}
	}
}

func (b *browser) screenshot(name string) {
	if *screenshots == "" {
		return
	}
	var png []byte
	b.must("GET", "/screenshot", nil, &png)
	if err := os.WriteFile(filepath.Join(*screenshots, name+".png"), png, 0o600); err != nil {
		b.t.Fatal(err)
	}
}

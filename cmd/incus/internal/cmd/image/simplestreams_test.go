package image_test

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"incusd/api"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/clitest"
	"incusd/cmd/incus/internal/conf"
)

// withImageServer returns a shell with a local simplestreams server as the remote tiny.
func withImageServer(t *testing.T) *clitest.Shell {
	hash := func(digit string) string { return strings.Repeat(digit, 64) }
	build := func(serial, digit string) string {
		return fmt.Sprintf(`%q:{"items":{"a":{"ftype":"incus.tar.xz","path":"m","sha256":%q,"size":1,"combined_squashfs_sha256":%[2]q},"b":{"ftype":"squashfs","path":"r","sha256":%[2]q,"size":1048575}}}`,
			serial, hash(digit))
	}
	files := map[string]string{
		"/streams/v1/index.json": `{"index":{"images":{"datatype":"image-downloads","path":"streams/v1/images.json","products":["a"]}}}`,
		"/streams/v1/images.json": `{"products":{"a":{"aliases":"tinybox,tinybox/1","arch":"amd64","os":"Tinybox","release":"1","versions":{` + build("20260101", "a") + "," + build("20260102", "b") + `}},
			"b":{"aliases":"tinybox/1/cloud","arch":"arm64","os":"Tinybox","release":"1","variant":"cloud","versions":{` + build("20260102", "c") + `}}}}`,
	}
	return withImageFiles(t, files)
}

// withImageFiles returns a shell with a server for these files as the remote tiny.
func withImageFiles(t *testing.T, files map[string]string) *clitest.Shell {
	s := withImage(t)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, files[r.URL.Path]) }))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	s.Env["INCUS_CONF"] = t.TempDir()
	_, err := conf.Update(conf.FindDirs(s.System.Getenv, ""), func(c *conf.Config) error {
		c.Put("tiny", conf.Remote{Addrs: []string{server.URL}, Protocol: conf.ProtocolSimpleStreams, Public: true})
		return c.SaveServerCert("tiny", server.Certificate())
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestImageServerIsListed(t *testing.T) {
	s := withImageServer(t)
	for args, want := range map[string]string{
		"tiny:":                    "tinybox (3 more),bbbbbbbbbbbb\ntinybox/1/cloud/arm64,cccccccccccc\n,aaaaaaaaaaaa\n",
		"tiny: cloud":              "tinybox/1/cloud/arm64,cccccccccccc\n",
		"tiny:cloud":               "tinybox/1/cloud/arm64,cccccccccccc\n",
		"tiny: architecture=X86.*": "tinybox (3 more),bbbbbbbbbbbb\n,aaaaaaaaaaaa\n",
		"tiny: serial=20260101":    ",aaaaaaaaaaaa\n",
		"tiny: release=2":          "",
	} {
		if got := s.MustRun(t, "", append([]string{"image", "list", "-f", "csv", "-c", "lf"}, strings.Fields(args)...)...); got != want {
			t.Errorf("%s: %q", args, got)
		}
	}
	if got := s.MustRun(t, "", "image", "info", "tiny:tinybox/1/cloud"); !strings.Contains(got, "Size: 1.00MiB\nArchitecture: aarch64\n") {
		t.Errorf("info says %s", got)
	}
	want := "tinybox,bbbbbbbbbbbb,CONTAINER,\ntinybox/1,bbbbbbbbbbbb,CONTAINER,\ntinybox/1/amd64,bbbbbbbbbbbb,CONTAINER,\ntinybox/1/cloud,cccccccccccc,CONTAINER,\n" +
		"tinybox/1/cloud/arm64,cccccccccccc,CONTAINER,\ntinybox/amd64,bbbbbbbbbbbb,CONTAINER,\n"
	if got := s.MustRun(t, "", "image", "alias", "list", "tiny:", "-f", "csv"); got != want {
		t.Errorf("its aliases are %q", got)
	}
	if got := s.MustRun(t, "", "image", "alias", "list", "tiny:cloud/arm64", "-f", "csv"); got != "tinybox/1/cloud/arm64,cccccccccccc,CONTAINER,\n" {
		t.Errorf("its aliases are %q", got)
	}
	if got := s.MustRun(t, "", "image", "show", "tiny:tinybox") + s.MustRun(t, "", "image", "get-property", "tiny:tinybox", "release"); !strings.Contains(got, "public: true\n") || !strings.HasSuffix(got, "\n1\n") {
		t.Errorf("an image of it is %q", got)
	}
	if len(s.Lines()) != 0 {
		t.Errorf("the daemon was asked for %q", s.Lines())
	}
	if s.Run("", "image", "list", "tyni:cloud") || !strings.HasPrefix(s.Stderr.String(), `Error: The remote "tyni" doesn't exist`) {
		t.Errorf("a remote that is misspelt: %s", &s.Stderr)
	}
}

func TestImageIsExportedFromAnImageServer(t *testing.T) {
	hash := func(text string) string { sum := sha256.Sum256([]byte(text)); return hex.EncodeToString(sum[:]) }
	files := map[string]string{
		"/streams/v1/index.json": `{"index":{"images":{"datatype":"image-downloads","path":"streams/v1/images.json","products":["a"]}}}`,
		"/streams/v1/images.json": fmt.Sprintf(`{"products":{"a":{"aliases":"box","arch":"amd64","versions":{"20260101":{"items":{
			"a":{"ftype":"incus.tar.xz","path":"x/incus.tar.xz","sha256":%q,"size":8,"combined_squashfs_sha256":%q},"b":{"ftype":"squashfs","path":"x/root.squashfs","sha256":%q,"size":4}}}}}}}`,
			hash("metadata"), hash("metadataroot"), hash("root")),
		"/x/incus.tar.xz": "metadata", "/x/root.squashfs": "root",
	}
	s, dir := withImageFiles(t, files), t.TempDir()
	s.MustRun(t, "", "image", "export", "tiny:box/amd64", dir)
	for name, want := range map[string]string{"incus.tar.xz": "metadata", "root.squashfs": "root"} {
		if got, err := os.ReadFile(filepath.Join(dir, name)); string(got) != want {
			t.Errorf("%s has %q, %v", name, got, err)
		}
	}
	files["/x/root.squashfs"] = "evil"
	other := t.TempDir()
	if s.Run("", "image", "export", "tiny:box/amd64", other) || !strings.Contains(s.Stderr.String(), "/x/root.squashfs has the hash "+hash("evil")) {
		t.Errorf("a file that is another one: %s", &s.Stderr)
	}
	if left, err := os.ReadDir(other); len(left) > 0 || err != nil {
		t.Errorf("it left %v, %v", left, err)
	}
}

func TestImageIsCopiedFromAnImageServer(t *testing.T) {
	s := withImageServer(t)
	var body string
	s.Handle("POST /1.0/images", func(w http.ResponseWriter, r *http.Request) {
		data, _ := io.ReadAll(r.Body)
		body = string(data)
		clienttest.Async(w, api.Operation{ID: "op", StatusCode: api.Success})
	})
	if got := s.MustRun(t, "", "image", "copy", "tiny:tinybox/1/cloud", "local:", "--alias", "mine", "--copy-aliases"); got != "Image copied successfully!\n" {
		t.Errorf("it says %q", got)
	}
	for _, part := range []string{`"fingerprint":"tinybox/1/cloud"`, `"protocol":"simplestreams"`, `"certificate":"-----BEGIN`, `"mode":"pull"`, `{"name":"mine",`, `{"name":"tinybox/1/cloud/arm64",`} {
		if !strings.Contains(body, part) {
			t.Errorf("the request %s lacks %s", body, part)
		}
	}
	for args, want := range map[string]string{
		"tiny local:": "The source and target servers must be different", "tiny:tinybox local:x": `"local:x" is not a remote`,
		"tiny:tinybox local: --reuse": "--reuse requires --copy-aliases", "tiny:tinybox local: --mode relay --auto-update": "Auto update is only available in pull mode",
	} {
		if s.Run("", append([]string{"image", "copy"}, strings.Fields(args)...)...) || !strings.HasPrefix(s.Stderr.String(), "Error: "+want) {
			t.Errorf("%s: %s", args, &s.Stderr)
		}
	}
}

func TestImageIsCopiedToAnotherProject(t *testing.T) {
	s := withImage(t)
	sum := sha256.Sum256([]byte("metadataroot"))
	image := tinyImage()
	image.Fingerprint = hex.EncodeToString(sum[:])
	s.Reply("GET /1.0/images/"+fingerprint, image)
	s.Handle("GET /1.0/images/"+image.Fingerprint+"/export", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "multipart/form-data; boundary=x")
		_, _ = io.WriteString(w, "--x\r\nContent-Disposition: form-data; name=\"metadata\"; filename=\"meta.tar\"\r\n\r\nmetadata\r\n"+
			"--x\r\nContent-Disposition: form-data; name=\"rootfs\"; filename=\"r\"\r\n\r\nroot\r\n--x--\r\n")
	})
	var sent, project string
	s.Handle("POST /1.0/images", func(w http.ResponseWriter, r *http.Request) {
		data, _ := io.ReadAll(r.Body)
		sent, project = string(data), r.URL.Query().Get("project")
		clienttest.Async(w, api.Operation{ID: "op", StatusCode: api.Success})
	})
	s.MustRun(t, "", "image", "copy", "tiny", "local:", "--target-project", "shop", "--copy-aliases")
	if project != "shop" || !strings.Contains(sent, "\r\n\r\nmetadata\r\n") || !strings.Contains(sent, "\r\n\r\nroot\r\n") {
		t.Errorf("project %q gets %q", project, sent)
	}
}

func TestImagesAreRefreshed(t *testing.T) {
	s := withImage(t)
	for refreshed, want := range map[bool]string{true: "Image refreshed successfully!\n", false: "Image already up to date.\n"} {
		s.ReplyAsync("POST /1.0/images/"+fingerprint+"/refresh", api.Operation{ID: "op", StatusCode: api.Success, Metadata: map[string]any{"refreshed": refreshed}})
		if got := s.MustRun(t, "", "image", "refresh", "tiny"); got != want {
			t.Errorf("it says %q, want %q", got, want)
		}
	}
}

func TestImagesComplete(t *testing.T) {
	s := withImageServer(t)
	s.Reply("GET /1.0/images/aliases", []map[string]string{{"name": "base"}})
	s.Reply("GET /1.0/instances", []string{"/1.0/instances/web"})
	s.Reply("GET /1.0/profiles", []string{"/1.0/profiles/large"})
	native := map[string]string{"amd64": "tiny:tinybox/1 ", "arm64": "tiny:tinybox/1/cloud "}[runtime.GOARCH]
	for line, want := range map[string]string{
		"launch b":                "base :4",
		"launch ti":               "tiny: :6",
		"launch tiny:tinybox/":    native + ":4",
		"launch base ":            ":4",
		"launch tiny:tinybox -p ": "large :4",
		"update ":                 "web :4",
		"update web local:b":      "local:base :4",
		"rebuild tiny:tinybox ":   "web :4",
		"rebuild --empty ":        "web :4",
	} {
		s.WantCompletions(t, line, want)
	}
}

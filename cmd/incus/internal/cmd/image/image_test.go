package image_test

import (
	"crypto/sha256"
	"encoding/hex"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clitest"
)

const fingerprint = "371d916aac6d8a185db99395e3a5523360d4f39fb1d9672de5fabffb720f8ca0"

func tinyImage() api.Image {
	return api.Image{
		ImagePut: api.ImagePut{Properties: map[string]string{"os": "Tinybox", "release": "1", "description": "Tinybox unified"}, Profiles: []string{"default"}},
		Aliases:  []api.ImageAlias{{Name: "lab/tiny"}, {Name: "tiny"}}, Architecture: "x86_64", Filename: "tiny.tar.xz", Fingerprint: fingerprint,
		Size: 878768, Type: "container", Project: "default", Locations: []string{"node1"},
		CreatedAt: time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC), UploadedAt: time.Date(2026, 12, 17, 19, 12, 4, 0, time.UTC),
	}
}

func withImage(t *testing.T) *clitest.Shell {
	s := clitest.NewShell(t)
	done := api.Operation{ID: "op", StatusCode: api.Success, Metadata: map[string]any{"fingerprint": fingerprint}}
	alias := api.ImageAliasesEntry{ImageAliasesEntryPut: api.ImageAliasesEntryPut{Target: fingerprint, Description: "d"}, Name: "tiny", Type: "container"}
	s.System.StderrIsTerminal = false
	s.Reply("GET /1.0/images", []api.Image{tinyImage()})
	s.Reply("GET /1.0/images/"+fingerprint, tinyImage())
	s.Reply("GET /1.0/images/371d", tinyImage())
	s.Reply("PUT /1.0/images/"+fingerprint, struct{}{})
	s.ReplyAsync("DELETE /1.0/images/"+fingerprint, done)
	s.ReplyAsync("POST /1.0/images", done)
	s.Reply("GET /1.0/images/aliases", []api.ImageAliasesEntry{alias})
	s.Reply("POST /1.0/images/aliases", struct{}{})
	for _, method := range []string{"GET", "PUT", "POST", "DELETE"} {
		s.Reply(method+" /1.0/images/aliases/tiny", alias)
	}
	return s
}

func TestImagesAreListedShownAndChanged(t *testing.T) {
	const one, aliases = "/1.0/images/" + fingerprint, "/1.0/images/aliases"
	put := func(properties string) string {
		return `{"auto_update":false,"properties":{` + properties + `},"public":false,"expires_at":"0001-01-01T00:00:00Z","profiles":["default"]}`
	}
	clitest.RunSteps(t, withImage, []clitest.Step{
		{Args: "image list -f csv", Stdout: "tiny (1 more),371d916aac6d,no,Tinybox unified,x86_64,CONTAINER,0.84MiB,2026/12/17 19:12 UTC\n", Request: "GET /1.0/images?filter=&recursion=1"},
		{Args: "image list os=Tinybox type=container note=a_b tin -f csv -c l", Stdout: "tiny (1 more)\n",
			Request: "GET /1.0/images?filter=properties.os+eq+Tinybox+and+type+eq+container+and+properties.note+eq+%22a+b%22&recursion=1"},
		{Args: "image list local: nothing -f csv", Request: "GET /1.0/images?filter=&recursion=1"},
		{Args: "image list --all-projects -f csv -c eF", Stdout: "default," + fingerprint + "\n", Request: "GET /1.0/images?all-projects=true&filter=&recursion=1"},
		{Args: "image show tiny", Stdout: "auto_update: false\nproperties:\n  description: Tinybox unified\n  os: Tinybox\n  release: \"1\"\npublic: false\n" +
			"expires_at: 0001-01-01T00:00:00Z\nprofiles:\n  - default\n", Request: "GET " + one},
		{Args: "image get-property 371d os", Stdout: "Tinybox\n", Request: "GET /1.0/images/371d"},
		{Args: "image set-property tiny a=b os=", Request: "PUT " + one, Body: put(`"a":"b","description":"Tinybox unified","release":"1"`)},
		{Args: "image unset-property tiny os release", Request: "PUT " + one, Body: put(`"description":"Tinybox unified"`)},
		{Args: "image edit tiny", Stdin: "properties: {os: T}\nprofiles: [default]", Request: "PUT " + one, Body: put(`"os":"T"`)},
		{Args: "image alias create lab/tiny 371d --description x", Request: "POST " + aliases, Body: `{"description":"x","target":"371d","name":"lab/tiny","type":""}`},
		{Args: "image alias list -f csv", Stdout: "tiny,371d916aac6d,CONTAINER,d\n", Request: "GET " + aliases + "?recursion=1"},
		{Args: "image alias list nothing -f csv", Request: "GET " + aliases + "?recursion=1"},
		{Args: "image alias rename tiny small", Request: "POST " + aliases + "/tiny", Body: `{"name":"small"}`},
		{Args: "image alias delete tiny", Request: "DELETE " + aliases + "/tiny"},
	})
}

func TestImageInfo(t *testing.T) {
	want := `Fingerprint: ` + fingerprint + `
Size: 0.84MiB
Architecture: x86_64
Type: container
Public: no
Timestamps:
    Created: 2026/03/01 00:00 UTC
    Uploaded: 2026/12/17 19:12 UTC
    Expires: never
    Last used: never
Properties:
    description: Tinybox unified
    os: Tinybox
    release: 1
Aliases:
    - lab/tiny
    - tiny
Cached: no
Auto update: disabled
Profiles:
    - default
Locations:
    - node1
`
	if diff := cmp.Diff(want, withImage(t).MustRun(t, "", "image", "info", "tiny")); diff != "" {
		t.Error(diff)
	}
	withImage(t).MustFail(t, "Error: Property not found\nHint: incus image info tiny lists the properties\n", "", "image", "get-property", "tiny", "no")
}

func TestImageDeleteContinuesAfterAnError(t *testing.T) {
	s := withImage(t)
	if s.Run("", "image", "delete", "no", "tiny") || s.ExitCode != 1 || !strings.Contains(s.Stderr.String(), "not found") {
		t.Errorf("exit code %d: %s", s.ExitCode, &s.Stderr)
	}
	s.Body(t, "DELETE /1.0/images/"+fingerprint)
}

func TestImageIsImported(t *testing.T) {
	s := withImage(t)
	dir := t.TempDir()
	file, root := filepath.Join(dir, "tiny.tar"), filepath.Join(dir, "root.tar")
	for _, name := range []string{file, root} {
		if err := os.WriteFile(name, []byte(filepath.Base(name)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var header http.Header
	var body string
	s.Handle("POST /1.0/images", func(w http.ResponseWriter, r *http.Request) {
		data, _ := io.ReadAll(r.Body)
		header, body = r.Header.Clone(), string(data)
		clienttest.Async(w, api.Operation{ID: "op", StatusCode: api.Success})
	})
	said := "Image imported with fingerprint: " + fingerprint + "\n"
	if got := s.MustRun(t, "", "image", "import", file, "local:", "os=Tinybox", "--alias", "a", "--alias", "b/c", "--public"); got != said {
		t.Errorf("it says %q", got)
	}
	if body != "tiny.tar" || header.Get("X-Incus-aliases") != "alias=a&alias=b%2Fc" || header.Get("X-Incus-properties") != "os=Tinybox" ||
		header.Get("X-Incus-public") != "true" || header.Get("X-Incus-filename") != "tiny.tar" {
		t.Errorf("the server gets %q, %v", body, header)
	}
	s.MustRun(t, "", "image", "import", file, root)
	if !strings.HasPrefix(header.Get("Content-Type"), "multipart/form-data") || !strings.Contains(body, `name="rootfs"; filename="root.tar"`) {
		t.Errorf("of two files the server gets %q, %v", body, header)
	}
	s.MustRun(t, "from a pipe", "image", "import", "-")
	if body != "from a pipe" || header.Get("X-Incus-filename") != "stdin" {
		t.Errorf("of stdin the server gets %q, %v", body, header)
	}
	s.MustRun(t, "", "image", "import", file, "--reuse", "--alias", "tiny", "--alias", "new")
	if got := s.Body(t, "PUT /1.0/images/aliases/tiny"); got != `{"description":"d","target":"`+fingerprint+`"}` {
		t.Errorf("the alias becomes %s", got)
	}
	s.Body(t, "POST /1.0/images/aliases")
	s.MustRun(t, "", "image", "import", "https://example.com/x?a=b", "local:", "os=T", "--alias", "new", "--public")
	for _, part := range []string{`"type":"url"`, `"url":"https://example.com/x?a=b"`, `"properties":{"os":"T"}`, `"public":true`, `{"name":"new",`} {
		if !strings.Contains(body, part) {
			t.Errorf("the request %s lacks %s", body, part)
		}
	}
	body = ""
	for args, want := range map[string]string{
		"http://example.com/x": "Error: Only https:// is supported for remote image import\n", "https://example.com/x " + file: `Error: Unexpected argument "` + file + `"`,
		dir: "Error: " + dir + " is not an image: it has no metadata.yaml\n", file + " " + dir: "Error: " + dir + " is a directory\n",
		"a b c": "Error: Unexpected argument \"c\": an image has at most two files\n", "local:": "Error: Missing image file\n",
		file + " --alias tiny": "Error: Alias \"tiny\" already exists\n",
	} {
		if s.Run("", append([]string{"image", "import"}, strings.Fields(args)...)...) || !strings.HasPrefix(s.Stderr.String(), want) || body != "" {
			t.Errorf("%s: %s, and the server gets %q", args, &s.Stderr, body)
		}
	}
}

func TestExistingImageIsReused(t *testing.T) {
	s := withImage(t)
	file := filepath.Join(t.TempDir(), "tiny.tar")
	if err := os.WriteFile(file, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.ReplyAsync("POST /1.0/images", api.Operation{ID: "op", StatusCode: api.Failure, Err: "Image with same fingerprint already exists",
		Metadata: map[string]any{"fingerprint": fingerprint, "reason": string(api.Conflict)}})
	s.MustFail(t, "Error: Image with same fingerprint already exists\n", "", "image", "import", file)
	if got := s.MustRun(t, "", "image", "import", file, "--reuse", "--alias", "new", "a=b"); got != "Image imported with fingerprint: "+fingerprint+"\n" {
		t.Errorf("it says %q", got)
	}
	if got := s.Body(t, "PUT /1.0/images/"+fingerprint); !strings.Contains(got, `"a":"b"`) {
		t.Errorf("the image becomes %s", got)
	}
	s.Body(t, "POST /1.0/images/aliases")
}

func TestImageExportIsAtomic(t *testing.T) {
	s := withImage(t)
	sum := sha256.Sum256([]byte("metadataroot"))
	image := tinyImage()
	image.Fingerprint = hex.EncodeToString(sum[:])
	s.Reply("GET /1.0/images/"+fingerprint, image)
	name, content := "root.squashfs", "root"
	s.Handle("GET /1.0/images/"+image.Fingerprint+"/export", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "multipart/form-data; boundary=x")
		_, _ = io.WriteString(w, "--x\r\nContent-Disposition: form-data; name=\"metadata\"; filename=\"meta-a.tar.xz\"\r\n\r\nmetadata\r\n"+
			"--x\r\nContent-Disposition: form-data; name=\"rootfs\"; filename=\""+name+"\"\r\n\r\n"+content+"\r\n--x--\r\n")
	})
	dir := t.TempDir()
	names := func() string {
		entries, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		return strings.Join(cli.NamesOf(entries, os.DirEntry.Name), " ")
	}
	content = "cut"
	if s.Run("", "image", "export", "tiny", dir) || !strings.Contains(s.Stderr.String(), "Image fingerprint doesn't match") || names() != "" {
		t.Errorf("damaged files: %s, in the folder: %s", &s.Stderr, names())
	}
	name, content = "..", "root"
	if s.Run("", "image", "export", "tiny", dir) || !strings.Contains(s.Stderr.String(), "invalid image file name") || names() != "" {
		t.Errorf("a name that leads out: %s, in the folder: %s", &s.Stderr, names())
	}
	name = "root.squashfs"
	s.MustRun(t, "", "image", "export", "tiny", dir)
	if names() != "meta-a.tar.xz root.squashfs" {
		t.Errorf("in the folder: %s", names())
	}
	s.MustRun(t, "", "image", "export", "tiny", filepath.Join(dir, "mine"))
	if names() != "meta-a.tar.xz mine mine.root root.squashfs" {
		t.Errorf("in the folder: %s", names())
	}
}

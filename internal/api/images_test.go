package api

import (
	"archive/tar"
	"bytes"
	"io"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/state"
)

// tinyImage returns a unified image with one file.
func tinyImage(t testing.TB) string {
	t.Helper()
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, file := range [][2]string{{"metadata.yaml", "architecture: amd64\ncreation_date: 1767312000\nproperties: {os: Tinybox}"}, {"rootfs/motd", "hi"}} {
		name, body := file[0], file[1]
		if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(body))}); err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(w, body); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// upload sends an image and waits for its operation.
func (b *fixture) upload(query, body string, header map[string]string) api.Operation {
	b.t.Helper()
	w := b.do(request{method: "POST", path: "/1.0/images" + query, body: body, header: header})
	if w.Code != http.StatusAccepted {
		b.t.Fatalf("the upload is answered %d %s", w.Code, w.Body)
	}
	return b.ended(w)
}

// ended returns the operation that an answer names, after its end.
func (b *fixture) ended(w *httptest.ResponseRecorder) api.Operation {
	b.t.Helper()
	return get[api.Operation](b, w.Header().Get("Location")+"/wait")
}

func TestImageIsUploadedChangedExportedAndDeleted(t *testing.T) {
	b := newFixture(t)
	data := tinyImage(t)
	op := b.upload("", data, map[string]string{
		"Content-Type": "application/octet-stream", "X-Incus-filename": "tiny.tar", "X-Incus-public": "true",
		"X-Incus-properties": "note=a+b&release=1", "X-Incus-aliases": "alias=tiny&alias=tiny/1",
	})
	fingerprint, _ := op.Metadata["fingerprint"].(string)
	if op.StatusCode != api.Success || len(fingerprint) != 64 || op.Metadata["size"] == "" {
		t.Fatalf("the operation is %+v", op)
	}
	one := "/1.0/images/" + fingerprint
	i := get[api.Image](b, "/1.0/images/"+fingerprint[:8])
	if !i.Public || i.Filename != "tiny.tar" || i.Properties["note"] != "a b" || i.Properties["os"] != "Tinybox" || len(i.Aliases) != 2 || i.Profiles[0] != "default" {
		t.Errorf("it is %+v", i)
	}
	again := b.upload("", data, nil)
	if again.Err != "Image with same fingerprint already exists" || again.Metadata["fingerprint"] != fingerprint {
		t.Errorf("once more: %+v", again)
	}

	if list := get[[]string](b, "/1.0/images?filter=properties.os+eq+Tinybox"); len(list) != 1 || list[0] != one {
		t.Errorf("the list is %q", list)
	}
	b.send("PATCH", one, `{"properties":{"release":""}}`, 200)
	b.send("PUT", one, `{"public":false,"properties":{"os":"T"},"profiles":null}`, 200)
	if i := get[api.Image](b, one); i.Public || len(i.Properties) != 1 || i.Profiles[0] != "default" || i.ExpiresAt.Year() != 1 {
		t.Errorf("after changes it is %+v", i)
	}
	wantRefusal(t, b.do(request{method: "PUT", path: one, body: `{}`, header: map[string]string{"If-Match": "x"}}), 412, api.PreconditionFail, "ETag doesn't match")

	w := b.do(request{method: "GET", path: one + "/export"})
	if w.Body.String() != data || w.Header().Get("Content-Disposition") != "inline;filename="+fingerprint+".tar" || w.Header().Get("X-Incus-Type") != "incus" {
		t.Errorf("the export has %d bytes of %d, and %v", w.Body.Len(), len(data), w.Header())
	}
	w = b.do(request{method: "GET", path: one + "/export", header: map[string]string{"Range": "bytes=2-5"}})
	if w.Code != http.StatusPartialContent || w.Body.String() != data[2:6] {
		t.Errorf("a part is answered %d %q", w.Code, w.Body)
	}

	if op := b.ended(b.do(request{method: "DELETE", path: one})); op.StatusCode != api.Success {
		t.Errorf("the operation is %+v", op)
	}
	wantRefusal(t, b.do(request{method: "GET", path: one}), 404, api.NotFound, `Image "`+fingerprint+`" not found`)
}

func TestSplitImageIsUploadedAndExported(t *testing.T) {
	b := newFixture(t)
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	for _, name := range []string{"metadata", "rootfs"} {
		part, err := form.CreateFormFile(name, name+".tar")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(part, tinyImage(t)); err != nil {
			t.Fatal(err)
		}
	}
	if err := form.Close(); err != nil {
		t.Fatal(err)
	}
	op := b.upload("", body.String(), map[string]string{"Content-Type": form.FormDataContentType()})
	one := "/1.0/images/" + op.Metadata["fingerprint"].(string)
	if i := get[api.Image](b, one); i.Filename != "rootfs.tar" {
		t.Errorf("it is called %q", i.Filename)
	}
	w := b.do(request{method: "GET", path: one + "/export"})
	kind := w.Header().Get("Content-Type")
	parts := multipart.NewReader(w.Body, kind[strings.Index(kind, "=")+1:])
	for _, want := range []string{"metadata meta-" + one[12:] + ".tar", "rootfs " + one[12:] + ".tar"} {
		part, err := parts.NextPart()
		if err != nil {
			t.Fatal(err)
		}
		if got := part.FormName() + " " + part.FileName(); got != want {
			t.Errorf("the part is %q, want %q", got, want)
		}
	}
}

func TestUploadsThatAreNoImagesAreRefused(t *testing.T) {
	b := newFixture(t)
	if op := b.upload("", "junk", nil); op.Err != "Unsupported compression" {
		t.Errorf("junk: %+v", op)
	}
	for _, source := range []string{`{"type":"image"}`, `{"mode":"push","fingerprint":"aaaa"}`} {
		wantRefusal(t, b.do(request{method: "POST", path: "/1.0/images", body: `{"source":` + source + `}`}), 501, api.NotImplemented, "Pushing images between servers is not supported")
	}
	wantRefusal(t, b.do(request{method: "POST", path: "/1.0/images", body: `{"source":{}}`}), 400, api.BadRequest, "Invalid images JSON")
	wantRefusal(t, b.do(request{method: "POST", path: "/1.0/images", body: `{"source":`}), 400, api.BadRequest, "Invalid JSON")
	op := b.ended(b.do(request{method: "POST", path: "/1.0/images", body: `{"source":{"type":"image","mode":"pull","server":"https://images.example","protocol":"ftp"}}`}))
	if op.StatusCode != api.Failure || op.Err != "Unsupported protocol: ftp" {
		t.Errorf("another protocol: %+v", op)
	}
	for header, text := range map[string]string{"X-Incus-public": "perhaps", "X-Incus-properties": "a=%zz"} {
		wantRefusal(t, b.do(request{method: "POST", path: "/1.0/images", body: "x", header: map[string]string{header: text}}), 400, api.BadRequest, "Invalid value")
	}
	b.mustPropose(state.KindProjectCreate, state.ProjectCreate{Project: state.Project{Name: "small", Config: map[string]string{"features.images": "true", "limits.disk": "1KiB"}}})
	wantRefusal(t, b.do(request{method: "POST", path: "/1.0/images?project=small", body: tinyImage(t)}), 403, api.ProjectLimit, "quota of 1024 bytes")
}

func TestAliasesMayHaveSlashes(t *testing.T) {
	b := newFixture(t)
	fingerprint := b.upload("", tinyImage(t), nil).Metadata["fingerprint"].(string)
	b.send("POST", "/1.0/images/aliases", `{"name":"lab/tiny","target":"`+fingerprint[:12]+`","description":"for tests"}`, 201)
	for _, path := range []string{"/1.0/images/aliases/lab%2Ftiny", "/1.0/images/aliases/lab/tiny"} {
		if alias := get[api.ImageAliasesEntry](b, path); alias.Target != fingerprint || alias.Name != "lab/tiny" || alias.Type != "container" {
			t.Errorf("%s is %+v", path, alias)
		}
	}
	b.send("PATCH", "/1.0/images/aliases/lab%2Ftiny", `{"description":"d"}`, 200)
	b.send("POST", "/1.0/images/aliases/lab%2Ftiny", `{"name":"export"}`, 201)
	if all := get[[]api.ImageAliasesEntry](b, "/1.0/images/aliases?recursion=1"); len(all) != 1 || all[0].Name != "export" || all[0].Description != "d" {
		t.Errorf("the aliases are %+v", all)
	}
	b.send("DELETE", "/1.0/images/aliases/export", "", 200)
	wantRefusal(t, b.do(request{method: "GET", path: "/1.0/images/aliases/export"}), 404, api.NotFound, "Image alias not found")
	wantRefusal(t, b.do(request{method: "POST", path: "/1.0/images/aliases", body: `{"name":"x"}`}), 400, api.BadRequest, "Alias name and target are required")
}

func TestMemberWithoutTheFilesLetsAnotherOneAnswer(t *testing.T) {
	b := newCluster(t, "node1", "node2")
	b.mustPropose(state.KindImageCreate, state.ImageCreate{
		Image: state.Image{Project: "default", Fingerprint: strings.Repeat("a", 64), Architecture: "x86_64"}, MemberID: b.member("node2").ID,
	})
	wantRefusal(t, b.do(request{method: "GET", path: "/1.0/images/aaaa/export"}), 503, api.MemberOffline, `Cluster member "node2" is not responding`)
	b.setPeer("node2", roundTrip(func(r *http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: 200, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(r.URL.Path)), Request: r}, nil
	}))
	if w := b.do(request{method: "GET", path: "/1.0/images/aaaa/export"}); w.Body.String() != "/internal/images/"+strings.Repeat("a", 64) {
		t.Errorf("it is answered %d %s", w.Code, w.Body)
	}
}

type roundTrip func(*http.Request) (*http.Response, error)

func (f roundTrip) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestUntrustedClientsSeePublicImagesOnly(t *testing.T) {
	b := newFixture(t)
	for _, digit := range []string{"a", "b"} {
		b.mustPropose(state.KindImageCreate, state.ImageCreate{
			Image:   state.Image{Project: "default", Fingerprint: strings.Repeat(digit, 64), Architecture: "x86_64", Public: digit == "a"},
			Aliases: []state.ImageAlias{{Name: digit}}, MemberID: b.store.id,
		})
	}
	public := b.upload("", tinyImage(t), map[string]string{"X-Incus-public": "1"}).Metadata["fingerprint"].(string)
	reads := b.store.reads
	see := func(path string) *httptest.ResponseRecorder {
		return b.do(request{method: "GET", path: path, untrusted: true})
	}
	if got := metadata[[]string](t, see("/1.0/images"), 200); len(got) != 2 {
		t.Errorf("they see %q", got)
	}
	metadata[api.Image](t, see("/1.0/images/aaaa"), 200)
	metadata[api.ImageAliasesEntry](t, see("/1.0/images/aliases/a"), 200)
	if w := see("/1.0/images/" + public + "/export"); w.Body.String() != tinyImage(t) {
		t.Errorf("the export is answered %d", w.Code)
	}
	private, missing := see("/1.0/images/bbbb"), see("/1.0/images/cccc")
	if private.Code != 404 || strings.ReplaceAll(private.Body.String(), "bbbb", "cccc") != missing.Body.String() {
		t.Errorf("a private image is answered %d %s, one that is not there %s", private.Code, private.Body, missing.Body)
	}
	wantRefusal(t, see("/1.0/images/bbbb/export"), 404, api.NotFound, "not found")
	wantRefusal(t, see("/1.0/images/aliases/b"), 404, api.NotFound, "Image alias not found")
	wantRefusal(t, see("/1.0/images?project=other"), 400, api.BadRequest, "Unauthenticated image queries are only possible against the default project")
	wantRefusal(t, see("/1.0/images/aliases"), 403, api.NotAuthorized, "not authorized")
	if b.store.reads != reads {
		t.Error("strangers make the leader answer")
	}
}

func TestOnlyImagesOfServersAreRefreshed(t *testing.T) {
	b := newFixture(t)
	one := "/1.0/images/" + b.upload("", tinyImage(t), nil).Metadata["fingerprint"].(string)
	op := b.ended(b.do(request{method: "POST", path: one + "/refresh"}))
	if op.StatusCode != api.Failure || op.Description != "Refreshing image" || !strings.HasSuffix(op.Err, `in project "default": Image source not found`) {
		t.Errorf("the operation is %+v", op)
	}
	wantRefusal(t, b.do(request{method: "POST", path: "/1.0/images/9999/refresh"}), 404, api.NotFound, "Image not found")
}

func TestSecretOpensAnImageToUntrustedClients(t *testing.T) {
	b := newFixture(t)
	one := "/1.0/images/" + b.upload("", tinyImage(t), nil).Metadata["fingerprint"].(string)
	op := metadata[api.Operation](t, b.do(request{method: "POST", path: one + "/secret"}), 202)
	secret, _ := op.Metadata["secret"].(string)
	if op.Class != api.OperationClassToken || op.Description != "Image download token" || op.Resources["images"][0] != one || secret == "" {
		t.Errorf("the operation is %+v", op)
	}
	see := func(path string) *httptest.ResponseRecorder {
		return b.do(request{method: "GET", path: path, untrusted: true})
	}
	metadata[api.Image](t, see(one+"?secret="+secret), 200)
	if w := see(one + "/export?secret=" + secret); w.Body.String() != tinyImage(t) {
		t.Errorf("the export is answered %d", w.Code)
	}
	wantRefusal(t, see(one+"?secret="+strings.Repeat("a", 64)), 404, api.NotFound, "not found")
}

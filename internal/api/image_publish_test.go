package api

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// published is what the protocol's client sends for incus publish c2 os=x.
const published = `{"auto_update":false,"properties":{"os":"x"},"public":false,"expires_at":"0001-01-01T00:00:00Z","profiles":null,"filename":"",` +
	`"source":{"alias":"","certificate":"","protocol":"","server":"","image_type":"","mode":"","type":"instance","url":"","name":"c2","fingerprint":"","secret":"","project":""},` +
	`"compression_algorithm":"","format":"unified","aliases":null}`

// withFiles returns a server whose instance c1 runs, and whose instance c2 is stopped and has files.
func withFiles(t *testing.T) *fixture {
	t.Helper()
	b := withMetadata(t)
	b.instance("c2", false)
	if err := os.MkdirAll(filepath.Join(b.machine.Dir, "id-c2", "rootfs", "etc"), 0o755); err != nil {
		t.Fatal(err)
	}
	return b
}

func TestImageIsMadeFromAStoppedInstance(t *testing.T) {
	b := withFiles(t)
	b.send("PATCH", "/1.0/instances/c2/metadata", `{"properties":{"os":"own","release":"7"},"expiry_date":1797534227}`, http.StatusOK)
	op := b.through("POST", "/1.0/images", published)
	fingerprint, _ := op.Metadata["fingerprint"].(string)
	if op.Err != "" || len(fingerprint) != 64 {
		t.Fatalf("%+v", op)
	}
	i := get[api.Image](b, "/1.0/images/"+fingerprint)
	if i.Properties["os"] != "x" || i.Properties["release"] != "7" || i.Architecture != "x86_64" || i.ExpiresAt.Year() != 1 || i.CreatedAt.Year() < 2020 {
		t.Errorf("it is %+v", i)
	}
	if op := b.through("POST", "/1.0/images", published); op.Err != "The image already exists: "+fingerprint || op.Metadata["fingerprint"] != fingerprint {
		t.Errorf("once more: %+v", op)
	}
	for _, how := range []string{"gzip -9", "zstd", "pzstd -19", "xz", "none"} {
		op := b.through("POST", "/1.0/images", strings.Replace(published, `algorithm":"`, `algorithm":"`+how, 1))
		if op.Err != "" {
			t.Errorf("%s: %s", how, op.Err)
		}
	}
}

func TestImagesThatCannotBeMadeFromAnInstanceAreRefused(t *testing.T) {
	b := withFiles(t)
	b.send("POST", "/1.0/projects", `{"name":"web"}`, http.StatusCreated)
	for change, want := range map[string]string{
		`"name":"c2" "name":"c1"`:                  "Cannot export a running instance as an image",
		`algorithm":"" algorithm":"rar"`:           `Unsupported compression algorithm "rar"`,
		`algorithm":"" algorithm":"gzip\t-x"`:      `The compression "gzip" has no option "-x"`,
		`algorithm":"" algorithm":"zstd\u0020-99"`: `The compression "zstd" has no option "-99"`,
	} {
		from, to, _ := strings.Cut(change, " ")
		if op := b.through("POST", "/1.0/images", strings.Replace(published, from, to, 1)); op.Err != want {
			t.Errorf("%s: %+v", change, op)
		}
	}
	for change, want := range map[string]int{
		`"name":"c2" "name":""`:               http.StatusBadRequest,
		`"name":"c2" "name":"c9"`:             http.StatusNotFound,
		`"name":"c2" "name":"c2/snap0"`:       http.StatusNotFound,
		`"type":"instance" "type":"snapshot"`: http.StatusBadRequest,
		`unified other`:                       http.StatusBadRequest,
	} {
		from, to, _ := strings.Cut(change, " ")
		if w := b.do(request{method: "POST", path: "/1.0/images", body: strings.Replace(published, from, to, 1)}); w.Code != want {
			t.Errorf("%s: %d %s", change, w.Code, w.Body)
		}
	}
	tenant := b.trustClient(true, "web")
	for _, project := range []string{"default", ""} { // of the instance
		body := strings.Replace(published, `"project":""`, `"project":"`+project+`"`, 1)
		if w := b.do(request{method: "POST", path: "/1.0/images?project=web", body: body, cert: tenant}); w.Code < 400 {
			t.Errorf("a client of another project, with %q: %d %s", project, w.Code, w.Body)
		}
	}
}

func TestMemberThatHasTheInstanceMakesItsImage(t *testing.T) {
	b := newCluster(t, "node1", "node2")
	b.mustPropose(state.KindInstanceCreate, state.InstanceCreate{Instance: state.Instance{
		ID: "id-c2", Project: defaultName, Name: "c2", MemberID: b.member("node2").ID, Architecture: "x86_64",
	}})
	b.setPeer("node2", roundTrip(func(r *http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: 202, Header: http.Header{}, Body: r.Body, Request: r}, nil
	}))
	if w := b.do(request{method: "POST", path: "/1.0/images", body: published}); w.Code != 202 || w.Body.String() != published {
		t.Errorf("it is asked for %d %s", w.Code, w.Body)
	}
}

func TestTenantPublishesInstancesOfItsOwnProject(t *testing.T) {
	b := withFiles(t)
	b.send("POST", "/1.0/projects", `{"name":"web"}`, http.StatusCreated)
	b.send("POST", "/1.0/projects", `{"name":"guest","config":{"features.images":"false"}}`, http.StatusCreated)
	for _, project := range []string{"web", "guest"} {
		i := state.Instance{
			ID: "id-" + project, Project: project, Name: "c2", MemberID: b.store.id, Architecture: "x86_64",
			Devices: map[string]map[string]string{"root": {"type": "disk", "path": "/", "pool": "local"}},
		}
		b.mustPropose(state.KindInstanceCreate, state.InstanceCreate{Instance: i})
		b.mustPropose(state.KindInstanceSettle, state.InstanceSettle{ID: i.ID})
		if err := errors.Join(b.machine.CreateVolume(t.Context(), storage.Pool{}, storage.ContainerVolume(i.ID), nil), os.MkdirAll(filepath.Join(b.machine.Dir, i.ID, "rootfs"), 0o755)); err != nil {
			t.Fatal(err)
		}
	}
	tenant := b.trustClient(true, "web", "guest")
	publish := func(project, body string) api.Operation {
		op := metadata[api.Operation](t, b.do(request{method: "POST", path: "/1.0/images?project=" + project, body: body, cert: tenant}), 202)
		return get[api.Operation](b, "/1.0/operations/"+op.ID+"/wait")
	}
	public := strings.Replace(published, `"public":false`, `"public":true`, 1)
	if op := publish("web", public); op.Err != "" {
		t.Errorf("into its own project: %s", op.Err)
	}
	// The images of this project are those of the project default, where others would take it for an administrator's.
	if op := publish("guest", public); op.Err == "" {
		t.Errorf("a public one into another project: %+v", op)
	}
	if op := publish("guest", published); op.Err != "" {
		t.Errorf("into the project whose images its own uses: %s", op.Err)
	}
}

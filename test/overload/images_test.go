package overload

import (
	"bytes"
	"crypto/sha256"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"incusd/internal/base/compression"
	"incusd/internal/shared/yamltext"
	"incusd/internal/testenv/registry"
	"incusd/internal/workload/images/oci"
)

//test:long
func TestAnswersOfImageServersAreBounded(t *testing.T) {
	d := start(t)
	const index = `{"index":{"a":{"datatype":"image-downloads","path":"list","products":["a"]}}}`
	const dense = oci.MaxManifest/3 - 100
	history := repeated(`{"history":[@]}`, "{},", dense)
	manifest := fmt.Appendf(nil, `{"config":{"mediaType":"application/vnd.oci.image.config.v1+json","digest":"sha256:%x"}}`,
		sha256.Sum256(history))
	product := string(repeated(`{"products":{"a":{"arch":"amd64","requirements":{@},`, `"#":1,`, 10_000)) + `"versions":{@}}}}`
	for _, c := range []struct {
		name, protocol string
		answer         []byte
		want           string
	}{
		{"empty manifests", "oci", repeated(`{"schemaVersion":2,"manifests":[@]}`, "{},", dense), refusal},
		{"empty layers", "oci", repeated(`{"layers":[@]}`, "{},", dense), refusal},
		{"empty history", "oci", manifest, refusal},
		{"admitted manifests", "oci", repeated(`{"manifests":[@]}`, `{"platform":{}},`, 10_000), "is not available"},
		{"empty aliases", "incus", repeated(`{"metadata":{"aliases":[@]}}`, "{},", 300_000), refusal},
		{"empty products", "simplestreams", repeated(`{"products":{@}}`, `"#":{},`, 2_000_000), refusal},
		{"repeated requirements", "simplestreams",
			repeated(product, `"20260101#":{"items":{"a":{"ftype":"incus_combined.tar.gz"}}},`, 10_000), "MiB of memory"},
	} {
		server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case strings.HasSuffix(r.URL.Path, "index.json"):
				fmt.Fprint(w, index)
			case strings.Contains(r.URL.Path, "/blobs/"):
				_, _ = w.Write(history)
			case r.URL.Path != "/v2/":
				_, _ = w.Write(c.answer)
			}
		}))
		certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
		responses := d.volley(c.name, func(n int) string {
			const post = `{"source":{"type":"image","protocol":%q,"server":%q,"certificate":%q,"alias":"app%d"}}`
			return d.send(http.MethodPost, "/1.0/images", jsonType, fmt.Appendf(nil, post, c.protocol, server.URL, certificate, n))
		})
		d.require(c.name, responses, c.want)
		server.Close()
	}
}

// withLargestWindow returns a small zstd file whose tar has one file, which fills the largest window that is accepted.
func withLargestWindow(t *testing.T) []byte {
	var out bytes.Buffer
	z, err := zstd.NewWriter(&out, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(compression.MaxMemory))
	if err != nil {
		t.Fatal(err)
	}
	_, err = z.Write(registry.Tar(t, registry.File{Name: "backup/container/zeros", Body: string(make([]byte, compression.MaxMemory))}))
	if err := errors.Join(err, z.Close()); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

//test:long
func TestUploadedArchivesAreBounded(t *testing.T) {
	d := start(t)
	with := func(name string, content []byte) []byte {
		return registry.Files(t, registry.File{Name: name, Body: string(content)}).Blob
	}
	const entries, index, volumes = yamltext.MaxEntries - 10, "backup/index.yaml", "/1.0/storage-pools/" + existing + "/volumes/custom"
	window := withLargestWindow(t)
	const arMember = "%-48s%-10d`\n%s"
	debian := fmt.Appendf(nil, "!<arch>\n"+arMember+arMember, "debian-binary", 4, "2.0\n", "control.tar.zst", len(window), window)
	for _, c := range []struct {
		name, path string
		archive    []byte
		want       string
	}{
		{"window of an image", "/1.0/images", window, "missing metadata.yaml"},
		{"window of a volume", volumes, window, "index.yaml"},
		{"window of a package", "/1.0/cluster/rollout/packages", debian, "it is truncated"}, // after its control archive was read
		{"manifest.json", "/1.0/images", with("manifest.json", repeated("[@]", "{},", oci.MaxManifest/3-1)), refusal},
		{"metadata.yaml", "/1.0/images", with("metadata.yaml", repeated("a: [@]", "a: ,", entries/2)), `"Failure"`},
		{"snapshots", "/1.0/instances", with(index, repeated("config: {snapshots: [@]}", "name: "+strings.Repeat("a", 45)+",", entries/2)),
			"missing required information"},
		{"keys", "/1.0/instances", with(index, repeated("config:\n container:\n  config:\n@", "   k#: aaaaaaaaaaaaaa\n", entries)),
			"keys, the limit is"},
	} {
		responses := d.volley(c.name, func(int) string { return d.send(http.MethodPost, c.path, "application/octet-stream", c.archive) })
		d.require(c.name, responses, c.want)
	}
}

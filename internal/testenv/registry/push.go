package registry

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// A Pusher uploads images to a registry, with Username and Password.
type Pusher struct {
	URL       string
	Transport http.RoundTripper
}

// Push uploads an image as REPOSITORY:TAG, or several images as an index. It returns the digest of the first image's manifest.
func (p Pusher) Push(t testing.TB, name string, images ...Image) string {
	t.Helper()
	repository, tag, _ := strings.Cut(name, ":")
	base := p.URL + "/v2/" + repository
	index := v1.IndexManifest{SchemaVersion: 2, MediaType: types.OCIImageIndex}
	var tagged document
	for _, image := range images {
		manifest, blobs := image.documents(t)
		for _, blob := range blobs {
			upload, err := p.send(t, http.MethodPost, base+"/blobs/uploads/", document{}).Location()
			must(t, err)
			query := upload.Query()
			query.Set("digest", hashOf(blob.data).String())
			upload.RawQuery = query.Encode()
			p.send(t, http.MethodPut, upload.String(), document{"application/octet-stream", blob.data})
		}
		entry := manifest.descriptor()
		entry.Platform = image.platform()
		index.Manifests = append(index.Manifests, entry)
		p.send(t, http.MethodPut, base+"/manifests/"+entry.Digest.String(), manifest)
		tagged = manifest
	}
	if len(images) > 1 {
		tagged = newDocument(t, index.MediaType, index)
	}
	p.send(t, http.MethodPut, base+"/manifests/"+tag, tagged)
	return index.Manifests[0].Digest.String()
}

// send requires a successful response, and closes its body.
func (p Pusher) send(t testing.TB, method, url string, body document) *http.Response {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, bytes.NewReader(body.data))
	must(t, err)
	r.Header.Set("Content-Type", string(body.mediaType))
	r.SetBasicAuth(Username, Password)
	response, err := p.Transport.RoundTrip(r)
	must(t, err)
	defer response.Body.Close()
	if text, _ := io.ReadAll(response.Body); response.StatusCode >= http.StatusMultipleChoices {
		t.Fatalf("%s %s: %s: %s", method, url, response.Status, text)
	}
	response.Request = r
	return response
}

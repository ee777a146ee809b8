package images

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"mime"
	"net/http"
	"net/url"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/shared/bounded"
	"incusd/internal/state"
)

// maxAnswer limits what another server says about an image, in bytes.
const maxAnswer = 1 << 20

// published finds an image on another Incus server: a public one, or one that from.Secret grants access to.
func (s *Service) published(ctx context.Context, client *http.Client, from Source) (*offer, error) {
	at, err := url.Parse(from.Server)
	if err != nil || at.Scheme != "https" || at.Host == "" || at.User != nil || at.RawQuery != "" {
		return nil, api.Errorf(api.BadRequest, "Invalid server URL %q", from.Server).WithHint("it must begin with https://, such as https://server.example.com:8443")
	}
	query := url.Values{}
	if from.Project != "" && from.Project != api.DefaultProject {
		query.Set("project", from.Project)
	}
	name := from.Alias
	var alias api.ImageAliasesEntry
	switch err := s.queryIncus(ctx, client, at.JoinPath("1.0/images/aliases", url.PathEscape(name)), query, &alias); {
	case err == nil:
		name = alias.Target
	case !errors.Is(err, api.NotFound):
		return nil, err
	}
	if from.Secret != "" {
		query.Set("secret", from.Secret)
	}
	var image api.Image
	if err := s.queryIncus(ctx, client, at.JoinPath("1.0/images", url.PathEscape(name)), query, &image); err != nil {
		if errors.Is(err, api.NotFound) {
			err = api.Errorf(api.NotFound, "Failed getting remote image info: Image not found").
				WithHint("check the name %q; images that are not public are copied with: incus image copy", from.Alias)
		}
		return nil, err
	}
	switch {
	case !state.IsFingerprint(image.Fingerprint):
		return nil, broken(remoteFile{url: from.Server}, errors.New("the response has an image without a fingerprint"))
	case image.Type == "virtual-machine":
		return nil, api.Errorf(api.BadRequest, `The requested image couldn't be found for instance type "container", but one was found for instance type "virtual-machine"`)
	}
	file := remoteFile{url: withQuery(at.JoinPath("1.0/images", image.Fingerprint, "export"), query), sha256: image.Fingerprint, size: image.Size, mayBeForm: true}
	return &offer{fingerprint: image.Fingerprint, filename: image.Filename, size: image.Size, properties: image.Properties, files: []remoteFile{file}}, nil
}

func withQuery(at *url.URL, query url.Values) string {
	at.RawQuery = query.Encode()
	return at.String()
}

// queryIncus reads an object of another server.
func (s *Service) queryIncus(ctx context.Context, client *http.Client, at *url.URL, query url.Values, object any) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	place := remoteFile{url: at.String()} // without the secret, since it is shown in errors
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, withQuery(at, query), nil)
	if err != nil {
		return err
	}
	r.Header.Set("User-Agent", s.cfg.Agent)
	answer, err := client.Do(r)
	if err != nil {
		return broken(place, err)
	}
	defer answer.Body.Close()
	data, err := io.ReadAll(io.LimitReader(answer.Body, maxAnswer))
	if err != nil {
		return broken(place, err)
	}
	var envelope struct {
		Error    string          `json:"error"`
		Metadata json.RawMessage `json:"metadata"`
	}
	if answer.StatusCode == http.StatusNotFound {
		return api.Errorf(api.NotFound, "not found")
	}
	if err = bounded.Unmarshal(data, &envelope, bounded.Small); err == nil && answer.StatusCode == http.StatusOK {
		err = bounded.Unmarshal(envelope.Metadata, object, bounded.Small)
	}
	switch {
	case errors.As(err, new(*bounded.LimitError)):
		return broken(place, err)
	case err != nil:
		return broken(place, errors.New("not an Incus server"))
	case answer.StatusCode != http.StatusOK:
		return broken(place, errors.New(envelope.Error))
	}
	return nil
}

// A formError reports that the response is a multipart form with the two files of an image.
type formError struct{ answer *http.Response }

func (*formError) Error() string { return "the image has two files" }

func isForm(answer *http.Response) bool {
	kind, _, err := mime.ParseMediaType(answer.Header.Get("Content-Type"))
	return err == nil && strings.EqualFold(kind, "multipart/form-data")
}

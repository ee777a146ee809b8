package images

import (
	"context"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// linked finds the image that a web server offers at a URL. Its answer to HEAD says where the file is, and its hash.
func (s *Service) linked(ctx context.Context, client *http.Client, from Source) (*offer, error) {
	at, err := url.Parse(from.Server)
	if err != nil || at.Scheme != "https" || at.Host == "" || at.User != nil {
		return nil, api.Errorf(api.BadRequest, "Only https:// is supported for remote image import").WithHint("the URL is %q", from.Server)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodHead, from.Server, nil)
	if err != nil {
		return nil, err
	}
	r.Header.Set("User-Agent", s.cfg.Agent)
	r.Header.Set("Incus-Server-Architectures", strings.Join(s.cfg.Architectures, ", "))
	r.Header.Set("Incus-Server-Version", api.Version)
	file := remoteFile{url: from.Server, label: "rootfs"}
	answer, err := client.Do(r)
	if err != nil {
		return nil, broken(file, err)
	}
	defer answer.Body.Close()
	hash, place := strings.ToLower(answer.Header.Get("Incus-Image-Hash")), answer.Header.Get("Incus-Image-URL")
	for _, header := range [][2]string{{"Incus-Image-Hash", hash}, {"Incus-Image-URL", place}} {
		if header[1] == "" {
			return nil, api.Errorf(api.BadRequest, "Missing %s header", header[0]).
				WithHint("the server answered %s; an image URL must return this header, so download a plain file and import it", answer.Status)
		}
	}
	to, err := answer.Request.URL.Parse(place)
	if err != nil || to.Scheme != "https" || !state.IsFingerprint(hash) {
		return nil, api.Errorf(api.BadRequest, "The server returned an invalid image URL %.200q or hash %.80q", place, hash).
			WithHint("it must be a URL that begins with https://, and a SHA-256 in hex")
	}
	file.url, file.sha256 = to.String(), hash
	return &offer{fingerprint: hash, filename: path.Base(to.Path), files: []remoteFile{file}}, nil
}

package oci

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"incusd/api"
)

const (
	// MaxManifest limits an index, a manifest and an image's configuration, in bytes.
	MaxManifest = 4 << 20
	// MaxManifestMemory limits the memory for decoding each of them, in bytes.
	MaxManifestMemory = 16 << 20
	// queryTimeout limits the login, and each request except for those for layers.
	queryTimeout = time.Minute
	maxRedirects = 5
	// identityTokenUser is the user name with which a credentials helper says that its secret is an OAuth 2 refresh token.
	identityTokenUser = "<token>"
	// accepted lists the formats of manifests that the client reads.
	accepted = types.OCIImageIndex + "," + types.DockerManifestList + "," + types.OCIManifestSchema1 + "," + types.DockerManifestSchema2
)

// A Client reads one image from its registry.
type Client struct {
	// HTTP authorizes the requests to the registry, and renews its token. It sends no credentials to other hosts.
	HTTP *http.Client
	ref  Reference
	// hasLogin is false for anonymous requests.
	hasLogin bool
}

// Connect logs in to the registry of an image, and sends all requests through base. Like the methods of Client, it fails with
// api.Unavailable only if the registry is unreachable, overloaded or broken, and never if it has refused the credentials.
func Connect(ctx context.Context, base http.RoundTripper, ref Reference, login Credentials) (*Client, error) {
	auth := authn.Anonymous
	switch {
	case login.Username == identityTokenUser:
		auth = authn.FromConfig(authn.AuthConfig{Username: login.Username, IdentityToken: string(login.Password)})
	case login != (Credentials{}):
		auth = &authn.Basic{Username: login.Username, Password: string(login.Password)}
	}
	c := &Client{ref: ref, hasLogin: login != Credentials{}}
	limited, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	scopes := []string{ref.repository.Scope(transport.PullScope)}
	authorized, err := transport.NewWithContext(limited, ref.repository.Registry, auth, retrying{httpsOnly{base}, c}, scopes)
	if err != nil {
		return nil, c.explain(ctx, err)
	}
	c.HTTP = &http.Client{Transport: authorized, CheckRedirect: func(_ *http.Request, via []*http.Request) error {
		if len(via) > maxRedirects {
			return errors.New("too many redirects")
		}
		return nil
	}}
	return c, nil
}

// httpsOnly refuses plain HTTP, to which the library falls back for private and loopback addresses.
type httpsOnly struct{ http.RoundTripper }

func (t httpsOnly) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "https" {
		return nil, errors.New("only HTTPS is supported")
	}
	return t.RoundTripper.RoundTrip(r)
}

// query sends a request for a small document, and returns the header and the body of a successful response.
func (c *Client) query(ctx context.Context, method, kind, identifier string) (http.Header, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, c.ref.url(kind, identifier), nil)
	if err != nil {
		return nil, nil, err
	}
	r.Header.Set("Accept", string(accepted))
	response, err := c.HTTP.Do(r)
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, nil, &transport.Error{StatusCode: response.StatusCode}
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, MaxManifest+1))
	if len(body) > MaxManifest {
		err = api.Errorf(api.TooLarge, "The manifest or configuration of %s is larger than %d MiB", c.ref, MaxManifest>>20)
	}
	return response.Header, body, err
}

// document returns a manifest or a small blob. If identifier is a digest, the content has that digest.
func (c *Client) document(ctx context.Context, kind, identifier string) ([]byte, error) {
	_, body, err := c.query(ctx, http.MethodGet, kind, identifier)
	if err != nil {
		return nil, c.explain(ctx, err)
	}
	if got := digestOf(body); strings.Contains(identifier, ":") && got != identifier {
		return nil, c.invalid("the registry sent a document with the digest %s instead of %s", got, identifier)
	}
	return body, nil
}

func digestOf(data []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(data)) }

func (c *Client) invalid(format string, args ...any) error {
	return invalid(c.ref.String(), format, args...)
}

// explain turns the error of a request into one for the user. It omits response bodies and URLs, which may have tokens.
func (c *Client) explain(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if known, ok := errors.AsType[*api.Error](err); ok {
		return known
	}
	if outer, ok := errors.AsType[*url.Error](err); ok {
		err = outer.Err
	}
	cause, _, _ := strings.Cut(err.Error(), "\n")
	hint := "check the registry's address, that it uses HTTPS, and that the server trusts its certificate; " +
		"save a self-signed one as ~/.config/incus/servercerts/REMOTE.crt"
	if refusal, ok := errors.AsType[*transport.Error](err); ok {
		cause = fmt.Sprintf("%d %s", refusal.StatusCode, http.StatusText(refusal.StatusCode))
		hint = "the registry may be down; try again later"
		switch refusal.StatusCode {
		case http.StatusNotFound:
			return api.Errorf(api.NotFound, "Image %s not found", c.ref).WithHint("check its name and tag")
		case http.StatusUnauthorized, http.StatusForbidden:
			if c.hasLogin {
				return api.Errorf(api.BadRequest, "The registry denies access to %s with the credentials that were sent", c.ref).
					WithHint("check the name, and the credentials: those of the remote or, without any, images.registry.* of the project")
			}
			return api.Errorf(api.BadRequest, "The registry denies access to %s; no credentials were sent", c.ref).
				WithHint("check the name; a private image needs credentials, in the remote or in images.registry.* of the project, " +
					"which must also have the remote's certificate if that has one")
		}
	}
	return api.Errorf(api.Unavailable, "Unable to fetch %s: %.300s", c.ref, cause).WithHint("%s", hint)
}

package oci

import (
	"cmp"
	"net/url"
	"regexp"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"

	"incusd/api"
)

// maxName limits the name of an image, with its tag and digest, in bytes.
const maxName = 512

const component = `[a-z0-9]+(?:[._-]+[a-z0-9]+)*`

var (
	// namePattern has the groups repository, tag and digest.
	namePattern = regexp.MustCompile(`^(` + component + `(?:/` + component + `)*)(?::(\w[\w.-]{0,127}))?(?:@(sha256:[0-9a-f]{64}))?$`)
	pathPattern = regexp.MustCompile(`^(?:/` + component + `)*$`)
)

// Credentials are a login to a registry. The zero value is anonymous.
type Credentials struct {
	Username string
	Password api.Secret
}

// A Reference names an image in a registry.
type Reference struct {
	// Server is the URL of the registry, without credentials. Its path, if any, precedes the repository's name.
	Server string
	// Name is REPOSITORY:TAG or REPOSITORY@DIGEST.
	Name string

	repository name.Repository
	identifier string // the tag or the digest
}

// ParseReference parses the URL of a registry and the name of an image. The tag defaults to "latest", and a digest overrides
// it. ParseReference also returns the credentials in the URL.
func ParseReference(server, image string) (Reference, Credentials, error) {
	u, registry, ok := parseServer(server)
	if !ok {
		return Reference{}, Credentials{}, api.Errorf(api.BadRequest, "Invalid registry URL").
			WithHint("use https://HOST[:PORT][/PATH]; registries without HTTPS are not supported")
	}
	parts := namePattern.FindStringSubmatch(image)
	if parts == nil || len(u.Path)+len(image) > maxName {
		return Reference{}, Credentials{}, api.Errorf(api.BadRequest, "Invalid image name %.200q", image).
			WithHint("use NAME, NAME:TAG or NAME@sha256:DIGEST, with NAME in lower case and without the registry's address")
	}
	repository, tag, digest := parts[1], cmp.Or(parts[2], "latest"), parts[3]
	ref := Reference{
		Server: "https://" + u.Host + u.Path, Name: repository + ":" + tag,
		repository: registry.Repo(strings.TrimPrefix(u.Path, "/"), repository), identifier: cmp.Or(digest, tag),
	}
	if digest != "" {
		ref.Name = repository + "@" + digest
	}
	password, _ := u.User.Password()
	return ref, Credentials{Username: u.User.Username(), Password: api.Secret(password)}, nil
}

// parseServer returns no error, because that of url.Parse would quote the password.
func parseServer(server string) (*url.URL, name.Registry, bool) {
	u, err := url.Parse(server)
	if err != nil || u.Scheme != "https" || u.Hostname() == "" || u.RawQuery != "" || u.Fragment != "" {
		return nil, name.Registry{}, false
	}
	u.Host = strings.TrimSuffix(strings.ToLower(u.Host), ":443")
	u.Path = strings.TrimRight(u.Path, "/")
	registry, err := name.NewRegistry(u.Host, name.StrictValidation)
	return u, registry, err == nil && pathPattern.MatchString(u.Path)
}

// Within reports whether the image is in the registry at a URL, and below the URL's path.
func (r Reference) Within(server string) bool {
	u, registry, ok := parseServer(server)
	return ok && registry == r.repository.Registry && strings.HasPrefix("/"+r.repository.RepositoryStr()+"/", u.Path+"/")
}

// String returns the name with the registry's host and path.
func (r Reference) String() string { return strings.TrimPrefix(r.Server, "https://") + "/" + r.Name }

// url returns the URL of a manifest or blob of the repository.
func (r Reference) url(kind, identifier string) string {
	return "https://" + r.repository.RegistryStr() + "/v2/" + r.repository.RepositoryStr() + "/" + kind + "/" + identifier
}

package image

import (
	"context"
	"encoding/json"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/conf"
)

const (
	// helperTimeout limits a credentials helper, which may ask for a passphrase.
	helperTimeout = 2 * time.Minute
	// noCredentials is the output with which a credentials helper says that it has none for a registry.
	noCredentials = "credentials not found in native keychain"
	// dockerHubKey is the name under which "docker login" stores the credentials for docker.io.
	dockerHubKey = "https://index.docker.io/v1/"
)

// isRegistry reports whether the server is an OCI registry. Only the daemon connects to one.
func (s *imageServer) isRegistry() bool { return s.sources[0].Protocol == conf.ProtocolOCI }

// pullable returns the sources to send to a daemon. Those of a registry have the credentials from its helper in their URLs.
func (s *imageServer) pullable(ctx context.Context, a *cli.App) ([]api.ImageSource, error) {
	sources := slices.Clone(s.sources)
	r, _ := a.Config().Remote(s.name)
	if !s.isRegistry() || r.CredHelper == "" {
		return sources, nil
	}
	for n := range sources {
		u, err := url.Parse(sources[n].Server)
		if err != nil { // it may quote a password
			return nil, api.Errorf(api.ConfigInvalid, "The remote %q has an invalid address", s.name).
				WithHint("correct it: incus remote set-urls %s URL", s.name)
		}
		login, err := askHelper(ctx, a, r.CredHelper, u.Host)
		if err == nil && login == nil && u.Host == "docker.io" {
			login, err = askHelper(ctx, a, r.CredHelper, dockerHubKey)
		}
		if err != nil {
			return nil, err
		}
		if login != nil {
			u.User = login
			sources[n].Server = u.String()
		}
	}
	return sources, nil
}

// askHelper runs a credentials helper of Docker's protocol. It returns nil if the helper has no credentials for the host. Errors
// omit the helper's standard output, which has the secret.
func askHelper(ctx context.Context, a *cli.App, program, host string) (*url.Userinfo, error) {
	ctx, cancel := context.WithTimeout(ctx, helperTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, "get")
	cmd.Stdin, cmd.Stderr, cmd.WaitDelay = strings.NewReader(host), a.Stderr, time.Second
	output, err := cmd.Output()
	if strings.TrimSpace(string(output)) == noCredentials {
		return nil, nil
	}
	const hint = "check it: echo %s | %s get"
	if err != nil {
		return nil, api.Errorf(api.ConfigInvalid, "The credentials helper %q failed: %v", program, err).WithHint(hint, host, program)
	}
	var login struct{ Username, Secret string }
	if json.Unmarshal(output, &login) != nil {
		return nil, api.Errorf(api.ConfigInvalid, "The credentials helper %q printed invalid JSON", program).WithHint(hint, host, program)
	}
	if login.Secret == "" {
		return nil, nil
	}
	return url.UserPassword(login.Username, login.Secret), nil
}

// findPulled returns the newest image that the current remote has pulled from the registry under a name. An image has a
// fingerprint and a size only after its conversion.
func (s *imageServer) findPulled(ctx context.Context, a *cli.App, name string) (*api.Image, error) {
	c, _, err := a.Connect("")
	if err != nil {
		return nil, err
	}
	images, err := c.Images(ctx, "", false)
	if err != nil {
		return nil, err
	}
	images = slices.DeleteFunc(images, func(i api.Image) bool {
		return i.UpdateSource == nil || i.UpdateSource.Alias != canonicalName(name) || !s.hasAddress(i.UpdateSource.Server)
	})
	if len(images) == 0 {
		return nil, api.Errorf(api.NotFound, "The image %q has not been pulled from %q", name, s.name).
			WithHint("an image in an OCI registry can be shown after it is pulled: incus image copy %s:%s", s.name, name)
	}
	newest := slices.MaxFunc(images, func(a, b api.Image) int { return a.UploadedAt.Compare(b.UploadedAt) })
	return &newest, nil
}

// canonicalName returns the name under which the daemon records an image: REPOSITORY:TAG or REPOSITORY@DIGEST.
func canonicalName(name string) string {
	tagged, digest, isPinned := strings.Cut(name, "@")
	repository, _, hasTag := strings.Cut(tagged, ":")
	switch {
	case isPinned:
		return repository + "@" + digest
	case hasTag:
		return name
	}
	return name + ":latest"
}

// hasAddress reports whether the daemon records one of the server's addresses as recorded.
func (s *imageServer) hasAddress(recorded string) bool {
	return slices.ContainsFunc(s.sources, func(source api.ImageSource) bool {
		address := strings.TrimRight(conf.WithoutCredentials(source.Server), "/")
		return strings.EqualFold(strings.Replace(address+"/", ":443/", "/", 1), recorded+"/")
	})
}

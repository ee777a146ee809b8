package image

import (
	"cmp"
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/conf"
)

// connectImages is App.Connect for reading images: it also accepts a public remote, which needs no authentication.
func connectImages(a *cli.App, arg string) (*client.Client, string, error) {
	remote, image, err := a.ParseRemote(arg)
	if err != nil {
		return nil, "", err
	}
	r, _ := a.Config().Remote(remote)
	if !r.Public || r.Protocol != conf.ProtocolIncus || len(r.Addrs) == 0 {
		return a.Connect(arg)
	}
	a.Conn = &cli.Connection{Name: remote, Remote: r}
	cert, err := a.Config().ServerCert(remote)
	if err != nil {
		return nil, "", err
	}
	if a.Conn.TLS, err = a.TLSRemote(a.Conn, cert, nil); err != nil {
		return nil, "", err
	}
	a.Conn.Client = a.Conn.TLS.Client(a.ClientOptions())
	return a.Conn.Client, image, nil
}

// connectImagesLeading is connectImages for the optional leading remote in args. It also returns the remaining
// arguments.
func connectImagesLeading(a *cli.App, args []string) (*client.Client, []string, error) {
	remote := ""
	if len(args) > 0 && strings.HasSuffix(args[0], ":") {
		remote, args = args[0], args[1:]
	}
	c, _, err := connectImages(a, remote)
	return c, args, err
}

// pullSources returns, for each address of remote, the source from which another server can pull image. from is a
// client for remote, and name is the alias or fingerprint that the user gave.
func pullSources(ctx context.Context, a *cli.App, from *client.Client, remote, name string, image *api.Image) ([]api.ImagesPostSource, error) {
	source := api.ImagesPostSource{Fingerprint: image.Fingerprint, Project: from.InProject()}
	source.Protocol = conf.ProtocolIncus
	r, _ := a.Config().Remote(remote)
	addresses := r.OrderedAddrs()
	if r.Public {
		cert, err := a.Config().ServerCert(remote)
		if err != nil {
			return nil, err
		}
		if cert != nil {
			source.Certificate = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw}))
		}
	} else {
		server, _, err := from.Server(ctx)
		if err != nil {
			return nil, err
		}
		addresses, source.Certificate = server.Environment.Addresses, server.Environment.Certificate
	}
	if len(addresses) == 0 {
		return nil, api.Errorf(api.NoAddress, "The source server isn't listening on the network").
			WithHint("relay the image through this client: incus image copy --mode relay")
	}
	if image.Public {
		source.Fingerprint = name // so that the target can track newer builds
	} else {
		var err error
		if source.Secret, err = from.ImageSecret(ctx, image.Fingerprint); err != nil {
			return nil, err
		}
	}
	candidates := make([]api.ImagesPostSource, len(addresses))
	for i, address := range addresses {
		candidates[i] = source
		candidates[i].Server = "https://" + strings.TrimPrefix(address, "https://")
	}
	return candidates, nil
}

// InstanceSources returns the candidate sources of a new instance on the server c, one for each address from which it
// can pull image. arg is the [remote:]name of the instance. An empty image yields an empty instance.
func InstanceSources(ctx context.Context, a *cli.App, c *client.Client, arg, image, kind string) ([]api.InstanceSource, error) {
	if image == "" {
		return []api.InstanceSource{{Type: "none"}}, nil
	}
	remote, name, err := a.ParseRemote(image)
	if hint := registryHint(a, image); hint != "" && errors.Is(err, api.NotFound) {
		return nil, api.AsError(err).WithHint("%s", hint)
	}
	if unknown, ok := errors.AsType[*api.Error](err); ok && errors.Is(err, api.NotFound) && strings.Count(image, ":") == 1 {
		return nil, unknown.WithHint("%s; an image with a tag needs its remote, as in docker:postgres:17", unknown.Hint)
	}
	if err != nil {
		return nil, err
	}
	name = cmp.Or(name, "default")
	targetRemote, _, err := a.ParseRemote(arg)
	if err != nil {
		return nil, err
	}
	if remote != targetRemote {
		return remoteInstanceSources(ctx, a, remote, name)
	}
	found, _, err := c.Image(ctx, name)
	switch {
	case errors.Is(err, api.NotFound):
		const hint = "see incus image list; a public image needs the prefix of its remote, as in images:debian/13 or docker:nginx"
		return nil, api.Errorf(api.NotFound, "Image %q not found", name).WithHint("%s", cmp.Or(registryHint(a, name), hint))
	case err != nil:
		return nil, err
	case kind != found.Type && found.Type == api.InstanceContainer:
		return nil, errors.New("Asked for a VM but image is of type container")
	}
	return []api.InstanceSource{{Type: "image", Fingerprint: found.Fingerprint}}, nil
}

// registryName matches Docker's HOST/NAME, in which a host has a dot or a port, or is localhost.
var registryName = regexp.MustCompile(`^((?:[\w-]+(?:\.[\w-]+)+|localhost)(?::\d+)?|[\w-]+:\d+)/(.+)$`)

// registryHint says how to write the name of an image that begins with the host of a registry. It returns "" for other names.
func registryHint(a *cli.App, image string) string {
	match := registryName.FindStringSubmatch(image)
	if match == nil {
		return ""
	}
	server, name := "https://"+match[1], match[2]
	for _, remote := range a.Config().Names() {
		if r, _ := a.Config().Remote(remote); r.Protocol == conf.ProtocolOCI && slices.Contains(r.Addrs, server) {
			return fmt.Sprintf("that registry is the remote %q, so use %s:%s", remote, remote, name)
		}
	}
	return fmt.Sprintf("for an image in a registry, run incus remote add NAME %s --protocol oci, and use NAME:%s", server, name)
}

// remoteInstanceSources is InstanceSources for an image on another remote. A private image is accessed with a secret.
func remoteInstanceSources(ctx context.Context, a *cli.App, remote, name string) ([]api.InstanceSource, error) {
	server, _, err := lookupImageServer(a, remote+":")
	if err != nil {
		return nil, err
	}
	var candidates []api.ImagesPostSource
	if server != nil {
		pullable, err := server.pullable(ctx, a)
		if err != nil {
			return nil, err
		}
		for _, source := range pullable {
			candidates = append(candidates, api.ImagesPostSource{ImageSource: source})
		}
	} else {
		from, _, err := connectImages(a, remote+":")
		if err != nil {
			return nil, err
		}
		image, _, err := from.Image(ctx, name)
		if err != nil {
			return nil, err
		}
		if candidates, err = pullSources(ctx, a, from, remote, name, image); err != nil {
			return nil, err
		}
	}
	sources := make([]api.InstanceSource, len(candidates))
	for i, source := range candidates {
		sources[i] = api.InstanceSource{Type: "image", Mode: "pull", Server: source.Server, Protocol: source.Protocol, Certificate: source.Certificate}
		if source.Project != api.DefaultProject {
			sources[i].Project = source.Project
		}
		if source.Secret == "" {
			sources[i].Alias = name
		} else {
			sources[i].Fingerprint, sources[i].Secret = source.Fingerprint, source.Secret
		}
	}
	return sources, nil
}

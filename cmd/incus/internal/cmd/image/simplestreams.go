package image

import (
	"context"
	"encoding/pem"
	"errors"
	"io"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/conf"
	"incusd/internal/shared/simplestreams"
)

// An imageServer is a simplestreams remote or an OCI registry.
type imageServer struct {
	name string
	// sources has one entry per address.
	sources []api.ImageSource
}

// lookupImageServer parses "[remote:]image" and returns the image server and the image name. The server is nil
// for an Incus remote.
func lookupImageServer(a *cli.App, arg string) (*imageServer, string, error) {
	remote, image, err := a.ParseRemote(arg)
	if err != nil {
		return nil, "", err
	}
	r, known := a.Config().Remote(remote)
	if !known || r.Protocol == conf.ProtocolIncus {
		return nil, image, nil
	}
	if r.Protocol != conf.ProtocolSimpleStreams && r.Protocol != conf.ProtocolOCI {
		return nil, "", api.Errorf(api.NotImplemented, "The remote %q uses the protocol %s, which is not supported yet", remote, r.Protocol).
			WithHint("use a simplestreams image server or an OCI registry")
	}
	cert, err := a.Config().ServerCert(remote)
	if err != nil {
		return nil, "", err
	}
	s := &imageServer{name: remote}
	for _, addr := range r.OrderedAddrs() {
		source := api.ImageSource{Server: addr, Protocol: r.Protocol}
		if cert != nil {
			source.Certificate = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw}))
		}
		s.sources = append(s.sources, source)
	}
	if len(s.sources) == 0 {
		return nil, "", api.Errorf(api.ConfigInvalid, "The remote %q has no address", remote).WithHint("set one: incus remote set-urls %s ADDRESS", remote)
	}
	return s, image, nil
}

// images returns the image list from the first reachable address.
func (s *imageServer) images(ctx context.Context) (images []*simplestreams.Image, err error) {
	if s.isRegistry() {
		return nil, api.Errorf(api.BadRequest, "Can't list images from OCI registry").
			WithHint("an image of a registry can be launched by its name, or pulled: incus image copy %s:NAME:TAG", s.name)
	}
	for _, source := range s.sources {
		if images, err = listImages(ctx, source); err == nil || !errors.Is(err, api.Unavailable) || ctx.Err() != nil {
			return images, err
		}
	}
	return nil, err
}

func listImages(ctx context.Context, source api.ImageSource) ([]*simplestreams.Image, error) {
	server, err := newStreamsClient(source)
	if err != nil {
		return nil, err
	}
	return server.Images(ctx)
}

func newStreamsClient(source api.ImageSource) (*simplestreams.Server, error) {
	httpClient, err := simplestreams.NewClient(source.Certificate, simplestreams.Guard{})
	if err != nil {
		return nil, err
	}
	return simplestreams.New(source.Server, httpClient, client.UserAgent())
}

// export downloads the files of an image from the first reachable address, each to the writer that create returns.
func (s *imageServer) export(ctx context.Context, i *simplestreams.Image, create func(part, name string) (io.Writer, error)) error {
	parts := []string{"metadata", "rootfs"}
	if len(i.Files) == 1 {
		parts = []string{"image"}
	}
	for n, file := range i.Files {
		var err error
		for _, source := range s.sources {
			var server *simplestreams.Server
			if server, err = newStreamsClient(source); err != nil {
				return err
			}
			var out io.Writer
			if out, err = create(parts[n], path.Base(file.Path)); err != nil {
				return err
			}
			if err = server.Fetch(ctx, file, out); err == nil || !errors.Is(err, api.Unavailable) || ctx.Err() != nil {
				break
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// toAPIImage converts a simplestreams image to its REST API form.
func toAPIImage(i *simplestreams.Image) api.Image {
	out := api.Image{
		ImagePut: api.ImagePut{Properties: i.Properties, Public: true, ExpiresAt: i.ExpiresAt}, Architecture: i.Architecture, Fingerprint: i.Fingerprint,
		Size: i.Size(), Type: "container", CreatedAt: i.CreatedAt, UploadedAt: i.CreatedAt,
	}
	for _, name := range i.Aliases {
		if i.Architecture == hostArchitecture() {
			out.Aliases = append(out.Aliases, api.ImageAlias{Name: name})
		}
		out.Aliases = append(out.Aliases, api.ImageAlias{Name: name + "/" + i.Listed})
	}
	return out
}

// find is lookup with the result in its REST API form.
func (s *imageServer) find(ctx context.Context, name string) (*api.Image, error) {
	i, err := s.lookup(ctx, name)
	if err != nil {
		return nil, err
	}
	found := toAPIImage(i)
	return &found, nil
}

// lookup returns the named image. A name without an architecture selects that of this host.
func (s *imageServer) lookup(ctx context.Context, name string) (*simplestreams.Image, error) {
	images, err := s.images(ctx)
	if err != nil {
		return nil, err
	}
	return simplestreams.Find(images, name, api.RunnableArchitectures(hostArchitecture()))
}

// hostArchitecture returns the kernel's name for the architecture of this host.
func hostArchitecture() string {
	agent := client.UserAgent()
	return strings.TrimSuffix(agent[strings.LastIndexByte(agent, ' ')+1:], ")")
}

// list returns the images that match all filters. As in the REST API, a value is an anchored regular expression.
func (s *imageServer) list(ctx context.Context, filters []string) ([]api.Image, error) {
	listed, err := s.images(ctx)
	if err != nil {
		return nil, err
	}
	var words []string
	patterns := map[string]*regexp.Regexp{}
	for _, filter := range filters {
		key, value, isPair := strings.Cut(filter, "=")
		if !isPair {
			words = append(words, filter)
			continue
		}
		if patterns[strings.TrimPrefix(key, "properties.")], err = regexp.Compile("(?i)^(?:" + value + ")$"); err != nil {
			return nil, api.Errorf(api.BadRequest, "Invalid filter %q: %v", filter, err)
		}
	}
	images := []api.Image{}
	for _, one := range listed {
		i, matches := toAPIImage(one), true
		for key, value := range patterns {
			text := i.Properties[key]
			switch key {
			case "architecture":
				matches = matches && (value.MatchString(i.Architecture) || value.MatchString(text))
				continue
			case "type":
				text = i.Type
			case "fingerprint":
				text = i.Fingerprint
			}
			matches = matches && value.MatchString(text)
		}
		if matches && !slices.ContainsFunc(words, func(word string) bool {
			return !matchesWords(i, []string{word}) && !strings.Contains(i.Properties["architecture"], word)
		}) {
			images = append(images, i)
		}
	}
	return images, nil
}

// aliases returns the unique aliases of the server. An alias without an architecture points to the image for this host,
// if any.
func (s *imageServer) aliases(ctx context.Context) ([]api.ImageAliasesEntry, error) {
	listed, err := s.images(ctx)
	if err != nil {
		return nil, err
	}
	targets, runnable := map[string]string{}, api.RunnableArchitectures(hostArchitecture())
	for _, i := range listed {
		for _, name := range i.Aliases {
			targets[name+"/"+i.Listed] = i.Fingerprint
			if best, err := simplestreams.Find(listed, name, runnable); err == nil {
				targets[name] = best.Fingerprint
			}
		}
	}
	out := []api.ImageAliasesEntry{}
	for _, name := range slices.Sorted(maps.Keys(targets)) {
		out = append(out, api.ImageAliasesEntry{ImageAliasesEntryPut: api.ImageAliasesEntryPut{Target: targets[name]}, Name: name, Type: "container"})
	}
	return out, nil
}

package api

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strconv"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/images"
)

// maxImageRequest limits the JSON that says where to get an image, in bytes.
const maxImageRequest = 1 << 20

// imageFrom begins to create an image from what the JSON in the body names.
func (s *Server) imageFrom(c *call, view *raftstore.View, project string, body io.Reader) (reply, error) {
	data, err := io.ReadAll(io.LimitReader(body, maxImageRequest+1))
	if err != nil {
		return reply{}, api.Errorf(api.BadRequest, "Request body: %v", err)
	}
	if len(data) > maxImageRequest {
		return reply{}, tooLargeBody(maxImageRequest)
	}
	release, err := s.admitBody(c, data)
	if err != nil {
		return reply{}, err
	}
	defer release()
	c.setBody(data)
	post, err := decode[api.ImagesPost](c)
	if err != nil {
		return reply{}, err
	}
	c.setBody(data) // for another member
	source := post.Source
	var from images.Source
	isInstance := source.Type == "instance" || source.Type == "container" || source.Type == "snapshot"
	switch {
	case isInstance:
	case source.Type == "image" && source.Server != "" && (source.Mode == "" || source.Mode == "pull"):
		from.ImageSource = state.ImageSource{
			Server: source.Server, Protocol: source.Protocol, Certificate: source.Certificate, Alias: cmp.Or(source.Fingerprint, source.Alias),
		}
		from.Project, from.Secret = source.Project, source.Secret
	case source.Type == "url" && source.URL != "":
		from = images.FromURL(source.URL, source.Certificate)
	case source.Type == "image", source.Mode == "push":
		return reply{}, api.Errorf(api.NotImplemented, "Pushing images between servers is not supported").
			WithHint("let this server pull the image: incus image copy --mode pull")
	default:
		return reply{}, api.Errorf(api.BadRequest, "Invalid images JSON").WithHint("set source.type to image (with a server), url (with a url) or instance (with a name)")
	}
	wanted := images.Wanted{Project: project, ProfilesOf: project, Public: post.Public, AutoUpdate: post.AutoUpdate, Properties: post.Properties, Profiles: post.Profiles}
	if wanted.Profiles == nil {
		wanted.Profiles = []string{api.DefaultProfile}
	}
	for _, alias := range post.Aliases {
		wanted.Aliases = append(wanted.Aliases, alias.Name)
	}
	if isInstance {
		return s.imagePublish(c, view, project, post, wanted)
	}
	if m, err := s.delegate(c); m != nil || err != nil {
		return s.forward(c, m), err
	}
	return s.imageDownload(c, project, from, wanted)
}

// imageDownload begins to get an image from another server.
func (s *Server) imageDownload(c *call, project string, from images.Source, wanted images.Wanted) (reply, error) {
	return c.begunByCaller(s.cfg.Operations.RunIn(project, "Downloading image", nil, true, func(ctx context.Context, op *operations.Op) error {
		row, err := s.cfg.Images.Download(ctx, from, wanted, c.caller.requestor(), func(text string) { op.SetMetadata(map[string]any{"download_progress": text}) })
		if err == nil {
			op.SetMetadata(map[string]any{"fingerprint": row.Fingerprint, "size": strconv.FormatInt(row.Size, 10)})
		}
		return err
	}))
}

// imageRefresh looks for a newer build of an image, which then takes its place: POST /1.0/images/FINGERPRINT/refresh.
func (s *Server) imageRefresh(c *call, _ *raftstore.View, project string) (reply, error) {
	_, row, err := s.findImage(c)
	if errors.Is(err, api.NotFound) {
		err = api.Errorf(api.NotFound, "Image not found").WithHint("see incus image list") // Incus's text for this request
	}
	if err != nil {
		return reply{}, err
	}
	return c.begunByCaller(s.cfg.Operations.RunIn(project, "Refreshing image", nil, true, func(ctx context.Context, op *operations.Op) error {
		show := func(text string) { op.SetMetadata(map[string]any{"download_progress": text}) }
		refreshed, err := s.cfg.Images.Refresh(ctx, project, row.Fingerprint, c.caller.requestor(), show)
		if err == nil {
			op.SetMetadata(map[string]any{"refreshed": refreshed})
		}
		return err
	}))
}

// imageSecret returns a secret with which another server can get an image: POST /1.0/images/FINGERPRINT/secret. The protocol has
// it in the operation of a token. Here nothing has to run for it, so the operation has ended.
func (s *Server) imageSecret(c *call, view *raftstore.View, row *state.Image) (reply, error) {
	resources := map[string][]string{"images": {resource("images", row.Fingerprint)}}
	secret := map[string]any{"secret": s.cfg.Images.Secret(view, row.Project, row.Fingerprint)}
	s.emitImageEvent(c, row, "secret-created")
	return begun(s.cfg.Operations.RunToken(row.Project, "Image download token", resources, secret))
}

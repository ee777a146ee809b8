package api

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strconv"

	"incusd/api"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/images"
)

// imageTag and aliasTag return the values from which ETags are computed.
func imageTag(i api.Image) any             { return []any{i.Public, i.AutoUpdate, i.Properties} }
func aliasTag(a api.ImageAliasesEntry) any { return a }

func imagePart(i api.Image) api.ImagePut                         { return i.ImagePut }
func aliasPart(a api.ImageAliasesEntry) api.ImageAliasesEntryPut { return a.ImageAliasesEntryPut }

// imageView reads the state, and finds out which projects the call is about. Callers who are not trusted get what this
// member knows: their requests must not cost the leader anything.
func (s *Server) imageView(c *call) (*raftstore.View, projectScope, error) {
	if c.caller.kind&trusted != 0 {
		return s.scoped(c)
	}
	scope, err := c.projects()
	view := s.cfg.Store.Local()
	if _, ok := view.Project(scope.name); !ok && err == nil {
		err = api.Errorf(api.NotFound, "not found")
	}
	return view, scope, err
}

// shows reports whether the caller may know of an image. Callers who are not trusted may know of public ones.
func (c *caller) shows(i *state.Image) bool { return c.kind&trusted != 0 || i.Public }

// imagesGet lists the images of a project: GET /1.0/images.
func (s *Server) imagesGet(c *call) (reply, error) {
	view, scope, err := s.imageView(c)
	if c.caller.kind&trusted == 0 && scope.name != "" && scope.name != defaultName { // whether there is such a project or not
		return reply{}, api.Errorf(api.BadRequest, "Unauthenticated image queries are only possible against the default project")
	}
	if err != nil {
		return reply{}, err
	}
	urlOf := func(i *state.Image) string { return api.InProject(resource("images", i.Fingerprint), i.Project) }
	rows := inProjects(c, scope, urlOf, func(project string, all bool) []*state.Image { return images.Rows(view, project, all) })
	rows = slices.DeleteFunc(rows, func(i *state.Image) bool { return !c.caller.shows(i) })
	show := func(i *state.Image) api.Image { return images.Show(view, i, cmp.Or(scope.name, i.Project)) }
	return listed(c, view, rows, urlOf, show)
}

// findImage returns the image that the path names.
func (s *Server) findImage(c *call) (*raftstore.View, *state.Image, error) {
	view, scope, err := s.imageView(c)
	if err != nil {
		return nil, nil, err
	}
	row, err := images.Find(view, scope.name, c.name("fingerprint"))
	if err == nil && c.param("secret") != "" && s.cfg.Images.Opens(view, c.param("secret"), row.Project, row.Fingerprint) {
		return view, row, nil
	}
	if err == nil && !c.caller.shows(row) || err != nil && c.caller.kind&trusted == 0 {
		err = api.Errorf(api.NotFound, "not found") // the same for every image, so that nobody can guess fingerprints
	}
	if errors.Is(err, api.NotFound) {
		err = unlessStale(view, api.Errorf(api.NotFound, "Image %q not found", c.name("fingerprint")).WithHint("see incus image list"))
	}
	return view, row, err
}

// imageGet shows an image: GET /1.0/images/FINGERPRINT.
func (s *Server) imageGet(c *call, view *raftstore.View, row *state.Image) (reply, error) {
	i := images.Show(view, row, cmp.Or(c.param("project"), row.Project))
	return ok(view, i).tag(imageTag(i)), nil
}

// imagesPost adds an image: POST /1.0/images. The body is the image itself, or says in JSON where to get it.
func (s *Server) imagesPost(c *call, view *raftstore.View, project string) (reply, error) {
	wanted, err := wantedImage(c.Header)
	if err != nil {
		return reply{}, err
	}
	wanted.Project, wanted.ProfilesOf = view.Owner(project, state.ProjectFeatureImages), project
	body := bufio.NewReader(c.Body)
	begin, err := body.Peek(1)
	if err == nil && bytes.Equal(begin, []byte("{")) || c.Header.Get("Content-Type") == "application/json" {
		return s.imageFrom(c, view, project, body)
	}
	if m, err := s.delegate(c); m != nil || err != nil {
		c.Body = io.NopCloser(body)
		return s.forwardQueued(c, m), err
	}
	ctx, stop := s.untilClosed(c.uploadContext())
	defer stop()
	im, err := s.cfg.Images.ReceiveImport(ctx, project, c.Header.Get("Content-Type"), body)
	if err != nil {
		return reply{}, err
	}
	op, err := s.cfg.Operations.RunIn(project, "Downloading image", nil, false, func(ctx context.Context, op *operations.Op) error {
		err := im.Run(ctx, wanted, c.caller.requestor(), func(text string) { op.SetMetadata(map[string]any{"download_progress": text}) })
		op.SetMetadata(map[string]any{"fingerprint": im.Upload.Fingerprint, "size": strconv.FormatInt(im.Upload.Size, 10)})
		return err
	})
	if err != nil {
		im.Discard()
		return reply{}, err
	}
	return accepted(op.API()), nil
}

// wantedImage reads what the headers of an upload say about the image.
func wantedImage(header http.Header) (images.Wanted, error) {
	w := images.Wanted{
		Filename: header.Get("X-Incus-filename"), Fingerprint: header.Get("X-Incus-fingerprint"),
		Aliases: namesIn(header.Get("X-Incus-aliases"), "alias"), Profiles: namesIn(header.Get("X-Incus-profiles"), "profile"),
	}
	if text := header.Get("X-Incus-public"); text != "" {
		public, ok := api.ParseBool(text)
		if !ok {
			return w, api.Errorf(api.BadRequest, "Invalid value %q for header X-Incus-public: expected true or false", text)
		}
		w.Public = public
	}
	if len(w.Profiles) == 0 {
		w.Profiles = []string{api.DefaultProfile}
	}
	properties, err := url.ParseQuery(header.Get("X-Incus-properties"))
	if err != nil {
		return w, api.Errorf(api.BadRequest, "Invalid value for header X-Incus-properties: %v", err)
	}
	w.Properties = make(map[string]string, len(properties))
	for key := range properties {
		w.Properties[key] = properties.Get(key)
	}
	return w, nil
}

// namesIn reads a list such as "alias=a&alias=b". A text without such a key is one name.
func namesIn(text, key string) []string {
	if text == "" {
		return nil
	}
	if values, err := url.ParseQuery(text); err == nil && len(values[key]) > 0 {
		return values[key]
	}
	return []string{text}
}

// imagePut changes an image: PUT and PATCH /1.0/images/FINGERPRINT.
func (s *Server) imagePut(c *call, _ *raftstore.View, project string) (reply, error) {
	next, err := change(c, imagePart, imageTag)
	if err != nil {
		return reply{}, err
	}
	return empty, s.cfg.Images.Update(c.Context(), project, c.name("fingerprint"), next, c.caller.requestor())
}

// imageDelete deletes an image: DELETE /1.0/images/FINGERPRINT. The protocol's client waits for an operation. The image
// is deleted before it begins, so that a refusal is told at once.
func (s *Server) imageDelete(c *call, _ *raftstore.View, project string) (reply, error) {
	if err := s.cfg.Images.Delete(c.Context(), project, c.name("fingerprint"), c.caller.requestor()); err != nil {
		return reply{}, err
	}
	return begun(s.cfg.Operations.RunIn(project, "Deleting image", nil, false, func(context.Context, *operations.Op) error { return nil }))
}

// imageDiscard deletes a member's files of an image that the database does not know:
// DELETE /internal/unknown-images/FINGERPRINT.
func (s *Server) imageDiscard(c *call) (reply, error) {
	return empty, s.cfg.Images.Discard(c.Context(), c.name("fingerprint"))
}

// imageExport sends the files of an image: GET /1.0/images/FINGERPRINT/export. If this member lacks them, it lets one
// answer that has them.
func (s *Server) imageExport(c *call, view *raftstore.View, row *state.Image) (reply, error) {
	export, err := s.cfg.Images.Open(row.Fingerprint)
	if err == nil {
		s.emitImageEvent(c, row, "retrieved")
		return s.sendImage(c, export), nil
	}
	if !images.IsMissing(err) {
		return reply{}, err
	}
	for _, m := range view.ImageHolders(row.Fingerprint) {
		if m.ID != s.cfg.Store.ID() && !m.Offline {
			s.emitImageEvent(c, row, "retrieved")
			return s.relayImage(c, m, row.Fingerprint), nil
		}
	}
	return reply{}, api.Errorf(api.Unavailable, "No online member has the files of image %q", row.Fingerprint).
		WithHint("start one of the members listed by incus image info %.12s", row.Fingerprint)
}

// relayImage returns the answer with the files that another member has. This member asks for them in its own name, since
// it has authorized the caller, who may be an untrusted client to the other one.
func (s *Server) relayImage(c *call, m *state.Member, fingerprint string) reply {
	return s.longAnswer(c, func(w http.ResponseWriter, r *http.Request) error {
		proxy := s.proxy(c, m)
		proxy.Rewrite = func(p *httputil.ProxyRequest) {
			p.Out.URL = &url.URL{Scheme: "https", Host: m.Address, Path: images.PathFiles + fingerprint}
			p.Out.Host, p.Out.Header = "", http.Header{"User-Agent": {peer.Agent}}
			if part := p.In.Header.Get("Range"); part != "" {
				p.Out.Header.Set("Range", part)
			}
		}
		proxy.ServeHTTP(w, r)
		return nil
	})
}

// imageFiles gives another member the files of an image: GET /internal/images/FINGERPRINT.
func (s *Server) imageFiles(c *call) (reply, error) {
	export, err := s.cfg.Images.Open(c.name("fingerprint"))
	if images.IsMissing(err) {
		return reply{}, api.Errorf(api.NotFound, "This member does not have the image")
	}
	if err != nil {
		return reply{}, err
	}
	return s.sendImage(c, export), nil
}

// imageReplicate fetches a replica at another member's request: POST /internal/images/FINGERPRINT. The transfer can
// outlast the caller's header timeout, so the headers are sent first and the body reports a failure.
func (s *Server) imageReplicate(c *call) (reply, error) {
	view, err := s.cfg.Store.Read(c.Context())
	if err != nil {
		return reply{}, err
	}
	fingerprint := c.name("fingerprint")
	if !view.ImageExists(fingerprint) {
		return reply{}, api.Errorf(api.NotFound, "Image not found")
	}
	return s.streamReply(c, func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).Flush() // a lost connection also cancels the request
		if err := s.cfg.Images.FetchReplica(r.Context(), fingerprint); err != nil {
			_, _ = io.WriteString(w, err.Error())
		}
	}), nil
}

// sendImage returns the answer with the files of an image. A client may ask for a part of a single file.
func (s *Server) sendImage(c *call, export *images.Export) reply {
	return s.asWork("Sending image", s.longAnswer(c, func(w http.ResponseWriter, r *http.Request) error {
		defer export.Close()
		return export.Send(w, r)
	}))
}

// longAnswer is streamReply for data that the client must read steadily. If send fails, the client notices that the answer is
// not complete.
func (s *Server) longAnswer(c *call, send func(http.ResponseWriter, *http.Request) error) reply {
	return s.streamReply(c, func(w http.ResponseWriter, r *http.Request) {
		s.limitAnswer(w)
		if err := send(s.withWriteDeadlines(w), r); err != nil {
			s.cfg.Log.Debug("response was truncated", "err", err)
			panic(http.ErrAbortHandler)
		}
	})
}

// aliasesGet lists the aliases of a project: GET /1.0/images/aliases.
func (s *Server) aliasesGet(c *call, view *raftstore.View, scope projectScope) (reply, error) {
	urlOf := func(a *state.ImageAlias) string { return aliasURL(a.Project, a.Name) }
	rows := inProjects(c, scope, urlOf, func(project string, all bool) []*state.ImageAlias { return images.Aliases(view, project, all) })
	return listed(c, view, rows, urlOf, images.ShowAlias)
}

// remoteAliasesGet lists the images of an image server: GET /1.0/images/remote-aliases. The web interface cannot ask that server
// itself, because it loads nothing from other sites.
func (s *Server) remoteAliasesGet(c *call, view *raftstore.View, scope projectScope) (reply, error) {
	aliases, err := s.cfg.Images.RemoteAliases(c.Context(), view, scope.name, c.param("server"), c.caller.requestor())
	return reply{metadata: aliases}, err
}

func aliasURL(project, name string) string {
	return api.InProject(resource("images/aliases", name), project)
}

// aliasGet shows an alias: GET /1.0/images/aliases/NAME.
func (s *Server) aliasGet(c *call) (reply, error) {
	view, scope, err := s.imageView(c)
	if err != nil {
		return reply{}, err
	}
	row, err := images.FindAlias(view, scope.name, c.name("name"))
	if err == nil {
		if i, ok := view.Image(row.Project, row.Fingerprint); !ok || !c.caller.shows(i) {
			err = api.Errorf(api.NotFound, "Image alias not found")
		}
	}
	if err != nil {
		return reply{}, unlessStale(view, api.AsError(err))
	}
	alias := images.ShowAlias(row)
	return ok(view, alias).tag(aliasTag(alias)), nil
}

// aliasesPost gives an image a name: POST /1.0/images/aliases.
func (s *Server) aliasesPost(c *call, _ *raftstore.View, project string, post api.ImageAliasesPost) (reply, error) {
	if post.Name == "" || post.Target == "" {
		return reply{}, api.Errorf(api.BadRequest, "Alias name and target are required")
	}
	err := s.cfg.Images.CreateAlias(c.Context(), project, post, c.caller.requestor())
	return created(aliasURL(project, post.Name)), err
}

// aliasPut changes an alias: PUT and PATCH /1.0/images/aliases/NAME.
func (s *Server) aliasPut(c *call, _ *raftstore.View, project string) (reply, error) {
	next, err := change(c, aliasPart, aliasTag)
	if err != nil {
		return reply{}, err
	}
	return empty, s.cfg.Images.UpdateAlias(c.Context(), project, c.name("name"), next, c.caller.requestor())
}

// aliasPost renames an alias: POST /1.0/images/aliases/NAME.
func (s *Server) aliasPost(c *call, _ *raftstore.View, project string, post api.ImageAliasesEntryPost) (reply, error) {
	err := s.cfg.Images.RenameAlias(c.Context(), project, c.name("name"), post.Name, c.caller.requestor())
	return created(aliasURL(project, post.Name)), err
}

// aliasDelete deletes an alias: DELETE /1.0/images/aliases/NAME.
func (s *Server) aliasDelete(c *call, _ *raftstore.View, project string) (reply, error) {
	return empty, s.cfg.Images.DeleteAlias(c.Context(), project, c.name("name"), c.caller.requestor())
}

package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/lock"
	"incusd/internal/config"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/images/oci"
)

// Protocols of servers that have images.
const (
	protocolStreams = "simplestreams"
	protocolIncus   = "incus"
	protocolDirect  = "direct" // a URL of an image
	protocolOCI     = "oci"
)

// A Source names an image on another server. Alias may also be the beginning of a fingerprint. For images that are named by
// a URL, FromURL makes the Source.
type Source struct {
	state.ImageSource
	// Project has the image on another server of Incus. Secret opens it, if it is not public.
	Project, Secret string

	registry registrySource // set by prepare
	// payer is the project whose allowances the download uses. It is empty for automatic updates.
	payer string
}

// FromURL names the image that a web server offers at a URL.
func FromURL(url, certificate string) Source {
	return Source{ImageSource: state.ImageSource{Server: url, Protocol: protocolDirect, Certificate: certificate}}
}

// An offer is an image that another server has.
type offer struct {
	fingerprint, filename string
	size                  int64 // 0 if it is not known
	properties            map[string]string
	// files has the metadata and the root file system, or a single file with both.
	files []remoteFile
	// manifest is set instead of all other fields if the server is an OCI registry.
	manifest *manifest
	// server is set for a restricted client. Its server could otherwise offer the fingerprint of a popular image, and send it so slowly
	// that the downloads of other projects wait.
	server string
	// reconvert says that a conversion of release 0.4.0 does not count as the offered image.
	reconvert bool
}

// key identifies the offered image among the running downloads.
func (o *offer) key() string {
	if o.manifest != nil {
		return o.manifest.ref.String() + " " + o.manifest.digest
	}
	return o.fingerprint + o.server
}

// is reports whether a row is that of the offered image.
func (o *offer) is(i *state.Image) bool {
	if o.manifest != nil {
		return o.manifest.isSourceOf(i) && (!o.reconvert || i.Properties[oci.FormatProperty] == oci.Format)
	}
	return i.Fingerprint == o.fingerprint
}

// in returns a project's row of the offered image.
func (o *offer) in(view *raftstore.View, project string) (*state.Image, bool) {
	return collect.Find(view.ImagesFrom(project, o.fingerprint), o.is)
}

// offerOf finds an image on its server. Unless fresh is set, the server's list may be an hour old.
func (s *Service) offerOf(ctx context.Context, client *http.Client, from Source, fresh bool) (*offer, error) {
	if from.Protocol == protocolStreams {
		return s.streamed(ctx, client, from, fresh)
	}
	release, err := s.allowances.lookups.Take(ctx, from.payer, 1, nil)
	if err != nil {
		return nil, err
	}
	defer release()
	switch from.Protocol {
	case protocolDirect:
		return s.linked(ctx, client, from)
	case protocolIncus, "", "lxd":
		return s.published(ctx, client, from)
	case protocolOCI:
		return s.registered(ctx, client, from.registry)
	}
	return nil, api.Errorf(api.BadRequest, "Unsupported protocol: %s", from.Protocol).
		WithHint("the supported protocols are simplestreams, oci and incus")
}

// Download fetches an image from another server for a project, unless it is already present. progress receives progress
// messages. w.Project is the requesting project, whose restrictions apply; the image may be added to the project whose
// images it shares.
func (s *Service) Download(ctx context.Context, from Source, w Wanted, by *api.EventRequestor, progress func(string)) (*state.Image, error) {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return nil, err
	}
	if from, err = prepare(view, w.Project, from, s.cfg.Architectures); err != nil {
		return nil, err
	}
	from.PublicOnly = view.IsLimited(by)
	client, err := s.httpClient(view, w.Project, from)
	if err != nil {
		return nil, err
	}
	w.Project = view.Owner(w.Project, state.ProjectFeatureImages)
	if from.Protocol != protocolDirect && from.Secret == "" {
		w.source = &from.ImageSource
	}
	row, err := s.findOrDownload(ctx, view, client, from, w, by, progress)
	if err != nil || !w.Cached || !isOutdated(row) {
		return row, err
	}
	w.reconvert = true
	current, err := s.downloadFrom(ctx, client, from, w, true, by, progress)
	if err != nil && ctx.Err() == nil { // most containers can do with the outdated image
		s.cfg.Log.Warn("cannot convert an outdated image again; using the cached image", "fingerprint", row.Fingerprint, "err", err)
		return row, nil
	}
	return current, err
}

// findOrDownload returns a cached image that is kept up to date, and otherwise the one that the server offers.
func (s *Service) findOrDownload(
	ctx context.Context, view *raftstore.View, client *http.Client, from Source, w Wanted, by *api.EventRequestor, progress func(string),
) (*state.Image, error) {
	if row := keptUpToDate(view, w); row != nil && from.permits(row) {
		return row, nil
	}
	row, err := s.downloadFrom(ctx, client, from, w, w.latest, by, progress)
	if errors.As(err, new(errStale)) && from.Protocol == protocolStreams {
		// The server may have new builds since its list was read, or have deleted old ones.
		row, err = s.downloadFrom(ctx, client, from, w, true, by, progress)
		if errors.As(err, new(errStale)) {
			s.lists.forget(from)
		}
	}
	return row, err
}

// permits reports whether a cached image from the source can take the place of the requested one. A registry has several
// platforms under one name, and another member may have chosen the cached one.
func (from Source) permits(i *state.Image) bool {
	return from.Protocol != protocolOCI || slices.Contains(from.registry.architectures, i.Architecture)
}

func (s *Service) downloadFrom(ctx context.Context, client *http.Client, from Source, w Wanted, fresh bool, by *api.EventRequestor, progress func(string)) (*state.Image, error) {
	found, err := s.offerOf(ctx, client, from, fresh)
	if err != nil {
		if row := lastOf(s.cfg.Store.Local(), w); row != nil && from.permits(row) && errors.Is(err, api.Unavailable) && ctx.Err() == nil {
			s.cfg.Log.Warn("image server is unreachable; using the cached image", "server", from.Server, "err", err)
			return row, nil
		}
		return nil, err
	}
	found.reconvert = w.reconvert
	if from.PublicOnly {
		found.server = from.Server
	}
	if w.AutoUpdate {
		if err := s.checkUpdatable(ctx, s.cfg.Store.Local(), w.Project, from); err != nil {
			return nil, err
		}
	}
	// Concurrent callers wait, receive the progress, and then find the image.
	defer s.audience.Add(found.key(), progress)()
	view, end, err := s.beginDownload(ctx, from.payer, w.Project, found, progress)
	if err != nil {
		return nil, err
	}
	defer end()
	row, ok := found.in(view, w.Project)
	if ok && !lacksFiles(view, row) {
		return row, s.claim(ctx, row, w, by)
	}
	for _, name := range w.Aliases {
		if alias, taken := view.ImageAlias(w.Project, name); taken && (!ok || alias.Fingerprint != row.Fingerprint) {
			return nil, api.Errorf(api.Conflict, "Alias %q already exists", name)
		}
	}
	w = found.wanted(w)
	if strings.HasPrefix(found.fingerprint, from.Alias) {
		w.source = nil // whoever asks for a fingerprint wants no newer build
	}
	if w.Cached {
		w.AutoUpdate = w.source != nil && config.GetBool(setting(view, w.Project, updateCachedKey), updateCachedKey)
		// If updates failed, launches would use this build for ever. Without updates, each launch asks the registry.
		w.AutoUpdate = w.AutoUpdate && s.checkUpdatable(ctx, view, w.Project, from) == nil
	}
	u, err := s.filesOf(ctx, view, client, from, found, view.ImageQuotaLeft(w.Project))
	if err != nil {
		return nil, err
	}
	err = s.Add(ctx, s.memoryOf(from.payer), u, w, by)
	view = s.cfg.Store.Local()
	row, ok = view.Image(w.Project, u.Fingerprint)
	if errors.Is(err, api.Conflict) && ok {
		return row, s.claim(ctx, row, w, by) // another member has got it at the same time
	}
	if err == nil && !ok {
		err = api.Errorf(api.NotFound, "Image not found").WithHint("it was deleted meanwhile")
	}
	return row, err
}

// beginDownload blocks until the payer may download an image into a project, or the project has that image. It returns the state
// at that time.
//
// A payer's requests for one image take one place together. The lock that all payers share comes last, so that none holds it while
// it waits for its own allowance.
func (s *Service) beginDownload(
	ctx context.Context, payer, project string, found *offer, progress func(string),
) (view *raftstore.View, end func(), err error) {
	unlockOwn, err := s.locks.LockContext(ctx, "request "+payer+" "+found.key())
	if err != nil {
		return nil, nil, err
	}
	if view, err = s.cfg.Store.Read(ctx); err != nil {
		unlockOwn()
		return nil, nil, err
	}
	if row, ok := found.in(view, project); ok && !lacksFiles(view, row) {
		return view, unlockOwn, nil
	}
	release, err := s.admit(ctx, payer, progress)
	if err != nil {
		unlockOwn()
		return nil, nil, err
	}
	unlock, err := s.locks.LockContext(ctx, "download "+found.key())
	if err != nil {
		release()
		unlockOwn()
		return nil, nil, err
	}
	end = func() {
		unlock()
		release()
		unlockOwn()
	}
	if view, err = s.cfg.Store.Read(ctx); err != nil {
		end()
		return nil, nil, err
	}
	return view, end, nil
}

// wanted merges the request's options with the server's description of the image.
func (o *offer) wanted(w Wanted) Wanted {
	own := w.Properties
	w.Properties = map[string]string{}
	maps.Copy(w.Properties, o.properties)
	maps.Copy(w.Properties, own)
	if o.manifest != nil {
		w.Properties[oci.DigestProperty] = o.manifest.digest // a request must not set it
	}
	w.Fingerprint, w.Filename = o.fingerprint, o.filename
	return w
}

// setting returns a key of the configuration as it counts for the images of a project, which may have its own value.
func setting(view *raftstore.View, project, key string) map[string]string {
	if p, ok := view.Project(project); ok && p.Config[key] != "" {
		return map[string]string{key: p.Config[key]}
	}
	return view.ConfigOf(key)
}

// claim applies a request's options to an image that is already present.
func (s *Service) claim(ctx context.Context, row *state.Image, w Wanted, by *api.EventRequestor) error {
	if w.Cached {
		return nil
	}
	change := func(i api.Image) (api.ImagePut, error) {
		put := i.ImagePut
		put.Public, put.AutoUpdate = put.Public || w.Public, put.AutoUpdate || w.AutoUpdate
		maps.Copy(put.Properties, w.Properties)
		return put, nil
	}
	if err := s.update(ctx, row.Project, row.Fingerprint, change, &w, by); err != nil {
		return err
	}
	for _, name := range w.Aliases {
		if a, ok := s.cfg.Store.Local().ImageAlias(row.Project, name); ok && a.Fingerprint == row.Fingerprint {
			continue
		}
		alias := state.ImageAlias{Project: row.Project, Name: name, Fingerprint: row.Fingerprint}
		if err := s.cfg.Propose(ctx, state.KindImageAliasCreate, state.ImageAliasCreate{Alias: alias}, by); err != nil {
			return err
		}
	}
	return nil
}

// sameSource returns the images of a project that came from the same place as the one that is wanted for an instance, newest
// first.
func sameSource(view *raftstore.View, w Wanted) []*state.Image {
	if !w.Cached || w.source == nil || w.latest {
		return nil
	}
	same := slices.DeleteFunc(view.ImagesFrom(w.Project, ""), func(i *state.Image) bool { return i.Source == nil || !i.Source.Is(*w.source) })
	slices.SortFunc(same, func(a, b *state.Image) int {
		return cmp.Or(b.CreatedAt.Compare(a.CreatedAt), b.UploadedAt.Compare(a.UploadedAt)) // reproducible builds all have one date
	})
	return same
}

// lastOf returns the newest image of the project that came from the same place; nil if there is none.
func lastOf(view *raftstore.View, w Wanted) *state.Image {
	if same := sameSource(view, w); len(same) > 0 {
		return same[0]
	}
	return nil
}

// keptUpToDate returns the image that the cluster updates by itself from the same place; nil if there is none. Instances are
// made from it without asking the server.
func keptUpToDate(view *raftstore.View, w Wanted) *state.Image {
	if config.GetDuration(setting(view, w.Project, updateKey), updateKey) == 0 {
		return nil
	}
	same := slices.DeleteFunc(sameSource(view, w), func(i *state.Image) bool { return !i.AutoUpdate || lacksFiles(view, i) })
	if len(same) == 0 {
		return nil
	}
	return same[0]
}

// filesOf gets the files of an image. If another project has the image, they are in the cluster already.
func (s *Service) filesOf(ctx context.Context, view *raftstore.View, client *http.Client, from Source, found *offer, limit int64) (*Upload, error) {
	if found.size > limit {
		return nil, tooLarge(limit)
	}
	tell := func(text string) { s.audience.tell(found.key(), text) }
	if found.manifest != nil {
		return s.pull(ctx, s.memoryOf(from.payer), view, found.manifest, from.Certificate, limit, tell)
	}
	if view.ImageExists(found.fingerprint) && mayShare(view, from, found.fingerprint) {
		f, unlock, err := s.use(ctx, found.fingerprint, tell)
		if err == nil {
			defer unlock()
			return s.copyOf(f, found.fingerprint)
		}
		s.cfg.Log.Warn("no member can provide the image; downloading it again", "fingerprint", found.fingerprint, "err", err)
	}
	if isConfined(view, from.payer) {
		if err := s.claimPartial(from.payer, found.files); err != nil {
			return nil, err
		}
	}
	return s.downloadFiles(ctx, client, found, limit, tell)
}

func (s *Service) downloadFiles(ctx context.Context, client *http.Client, found *offer, limit int64, tell func(string)) (*Upload, error) {
	u, err := s.newUpload()
	if err != nil {
		return nil, full(err)
	}
	for i, file := range found.files {
		if file.mayBeForm {
			return s.filesOfIncus(ctx, client, u, file, limit, tell)
		}
		name := unifiedName
		if len(found.files) == 2 {
			name = []string{metadataName, rootfsName}[i]
		}
		if err = s.downloadInto(ctx, client, u, name, file, limit-u.Size, tell); err != nil {
			break
		}
	}
	if err == nil {
		err = u.identify(ctx, found.fingerprint)
	}
	if err != nil {
		u.Discard()
		return nil, full(err)
	}
	return u, nil
}

// filesOfIncus gets the files from another server of Incus, which sends one as it is, and two in a form. A form is sent
// from its beginning again if it was interrupted.
func (s *Service) filesOfIncus(ctx context.Context, client *http.Client, u *Upload, file remoteFile, limit int64, progress func(string)) (*Upload, error) {
	for try := 1; ; try++ {
		err := s.downloadInto(ctx, client, u, unifiedName, file, limit, progress)
		var form *formError
		if !errors.As(err, &form) {
			if err == nil {
				err = u.identify(ctx, file.sha256)
			}
			if err != nil {
				u.Discard()
			}
			return u, full(err)
		}
		body := newMeter(file.size, "", progress).reader(form.answer.Body)
		split, err := s.Receive(ctx, form.answer.Header.Get("Content-Type"), body, limit)
		form.answer.Body.Close()
		if err == nil || try == attempts || !errors.As(err, new(interruptedError)) || ctx.Err() != nil {
			u.Discard()
			return split, err
		}
	}
}

// sourceOf returns the source of a downloaded image, and a client for it.
func (s *Service) sourceOf(view *raftstore.View, i *state.Image) (Source, *http.Client, error) {
	from, err := prepare(view, i.Project, Source{ImageSource: *i.Source}, []string{i.Architecture})
	if err != nil {
		return Source{}, nil, err
	}
	client, err := s.httpClient(view, i.Project, from)
	return from, client, err
}

// fromSource gets the files of an image again from the server where the image came from.
func (s *Service) fromSource(ctx context.Context, view *raftstore.View, fingerprint string, progress func(string)) (*Upload, error) {
	for _, i := range view.Images() {
		if i.Fingerprint != fingerprint || i.Source == nil {
			continue
		}
		from, client, err := s.sourceOf(view, i)
		if err != nil {
			return nil, err
		}
		if from.Protocol == protocolOCI {
			return s.pullAgain(ctx, client, from.registry, i, progress)
		}
		from.Alias = fingerprint
		found, err := s.offerOf(ctx, client, from, false)
		if err != nil {
			return nil, err
		}
		return s.downloadFiles(ctx, client, found, math.MaxInt64, progress)
	}
	return nil, api.Errorf(api.NotFound, "Image source not found")
}

// mayShare reports whether a project may reuse another project's copy of an image instead of downloading it. A
// restricted client could otherwise list any fingerprint on its own server, and obtain the images of others.
func mayShare(view *raftstore.View, from Source, fingerprint string) bool {
	return !from.PublicOnly || slices.ContainsFunc(view.Images(), func(i *state.Image) bool {
		return i.Fingerprint == fingerprint && (i.Public || i.Source != nil && i.Source.Server == from.Server && i.Source.Certificate == from.Certificate)
	})
}

func (s *Service) downloadInto(ctx context.Context, client *http.Client, u *Upload, name string, file remoteFile, limit int64, progress func(string)) error {
	unlock, err := s.locks.LockContext(ctx, "file "+file.partialName()) // other images may have the same file
	if err != nil {
		return err
	}
	defer unlock()
	at, err := s.download(ctx, client, file, limit, progress)
	if err != nil {
		return err
	}
	to := filepath.Join(u.dir, name)
	if err := os.Rename(at, to); err != nil {
		return err
	}
	info, err := os.Stat(to)
	if err == nil {
		u.Size += info.Size()
	}
	return err
}

// identify compares the files with the fingerprint that they should have.
func (u *Upload) identify(ctx context.Context, fingerprint string) error {
	f, err := openFiles(u.dir)
	if err != nil {
		return err
	}
	defer f.close()
	u.Fingerprint = fingerprint
	var other *damagedError
	if err = f.verify(ctx, fingerprint); errors.As(err, &other) {
		return errStale{api.Errorf(api.Unavailable, "%s", other.Error()).WithHint("the image does not match the image server's index; try again later")}
	}
	return err
}

// copyOf returns an upload with links to the files of an image that is here.
func (s *Service) copyOf(f *files, fingerprint string) (*Upload, error) {
	u, err := s.newUpload()
	if err != nil {
		return nil, full(err)
	}
	u.Fingerprint, u.Size = fingerprint, f.size()
	for _, file := range f.all() {
		if err := linkInto(file.Name(), u.dir); err != nil {
			u.Discard()
			return nil, fmt.Errorf("image %s: %w", fingerprint, err)
		}
	}
	return u, nil
}

// A progressHub broadcasts the download progress of each image.
type progressHub struct{ lock.Groups[func(string)] }

func (a *progressHub) tell(key, text string) {
	a.Each(key, func(progress func(string)) { progress(text) })
}

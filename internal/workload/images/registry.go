package images

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/config/schema"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/images/oci"
)

// ExpansionFactor limits the decompressed layers of an image, as a multiple of the project's remaining disk quota. The quota
// itself counts the compressed image.
const ExpansionFactor = 10

// expanded returns the limit of the decompressed layers under a remaining quota.
func expanded(quota int64) int64 { return min(ExpansionFactor*min(quota, oci.MaxSize), oci.MaxSize) }

// A registrySource is the part of a Source that only an OCI registry has. It is never stored.
type registrySource struct {
	ref   oci.Reference
	login oci.Credentials
	// certificate is the one that the project has for the registry. It is pinned unless the Source has its own.
	certificate string
	// architectures are those that the image may have, the best one first.
	architectures []string
}

// A manifest is the image that a registry offers. Its fingerprint is known only after its conversion.
type manifest struct {
	registrySource
	client *oci.Client
	digest string
	// legacy is oci.Image.Legacy. Only pullAgain sets it.
	legacy bool
}

// prepare completes the source of an image in a registry, and only sets the payer of other sources. It removes the credentials
// from the URL, so that the source can be stored and logged. Without any, it takes those of the project.
//
// The client chooses the certificate of a source, and must not learn the project's password. So a source with a certificate gets
// that password only if the project has the same certificate.
func prepare(view *raftstore.View, project string, from Source, architectures []string) (Source, error) {
	from.payer = project
	if from.Protocol != protocolOCI {
		return from, nil
	}
	ref, login, err := oci.ParseReference(from.Server, from.Alias)
	if err != nil {
		return Source{}, err
	}
	stored := registryOf(view, project, ref)
	if login == (oci.Credentials{}) && (from.Certificate == "" || stored.HasCertificate(from.Certificate)) {
		login = oci.Credentials{Username: stored.Username, Password: stored.Password}
	}
	from.Server, from.Alias, from.Secret = ref.Server, ref.Name, ""
	from.registry = registrySource{ref: ref, login: login, certificate: stored.Certificate, architectures: architectures}
	return from, nil
}

// registryOf returns a project's settings for an image. Of several matching registries, that with the longest URL counts.
func registryOf(view *raftstore.View, project string, ref oci.Reference) (best schema.Registry) {
	if p, ok := view.Project(project); ok {
		for _, r := range schema.Registries(p.Config) {
			if ref.Within(r.Server) && len(r.Server) > len(best.Server) {
				best = r
			}
		}
	}
	return best
}

// registered finds an image in an OCI registry.
func (s *Service) registered(ctx context.Context, client *http.Client, from registrySource) (*offer, error) {
	c, err := oci.Connect(ctx, client.Transport, from.ref, from.login)
	if err != nil {
		return nil, err
	}
	digest, err := s.manifests.Resolve(ctx, c, from.architectures)
	if err != nil {
		return nil, err
	}
	return &offer{manifest: &manifest{registrySource: from, client: c, digest: digest}}, nil
}

// checkUpdatable returns an error if automatic updates, which have only the credentials of the image's project, would be denied
// access to an image.
func (s *Service) checkUpdatable(ctx context.Context, view *raftstore.View, project string, from Source) error {
	if from.Protocol != protocolOCI {
		return nil
	}
	update, err := prepare(view, project, from, from.registry.architectures)
	if err != nil || update.registry.login == from.registry.login && update.registry.certificate == from.registry.certificate {
		return err
	}
	client, err := s.httpClient(view, project, update)
	if err == nil {
		update.payer = from.payer
		_, err = s.offerOf(ctx, client, update, true)
	}
	if err != nil {
		return api.Errorf(api.AsError(err).Reason, "The image cannot be updated automatically: %v", err).
			WithHint("updates cannot use the credentials of this request; set images.registry.* in the project %q", project)
	}
	return nil
}

// isSourceOf reports whether an image was converted from the manifest. Users can edit the properties of their images but not the
// source, so they cannot pass off another image under this name.
func (m *manifest) isSourceOf(i *state.Image) bool {
	return i.Source != nil && i.Source.Protocol == protocolOCI && i.Source.Server == m.ref.Server && i.Source.Alias == m.ref.Name &&
		i.Properties[oci.DigestProperty] == m.digest
}

// pull gets the files of an image in a registry. It reuses those of another project, since the registry has granted access.
// With another certificate, a different server may have done that.
func (s *Service) pull(
	ctx context.Context, payer allowance.Payer, view *raftstore.View, m *manifest, certificate string, limit int64,
	progress func(string),
) (*Upload, error) {
	all := view.Images()
	isReusable := func(i *state.Image) bool {
		return m.isSourceOf(i) && i.Source.Certificate == certificate && !isOutdated(i)
	}
	if n := slices.IndexFunc(all, isReusable); n >= 0 {
		if all[n].Size > limit {
			return nil, tooLarge(limit)
		}
		u, err := s.reuse(ctx, payer, all[n].Fingerprint, m, progress)
		if err == nil {
			return u, nil
		}
		s.cfg.Log.Warn("cannot reuse the image; pulling it again", "fingerprint", all[n].Fingerprint, "err", err)
	}
	return s.convert(ctx, payer, m, limit, progress)
}

// reuse returns the files of an image, if their own metadata have the manifest's digest and are not outdated.
func (s *Service) reuse(
	ctx context.Context, payer allowance.Payer, fingerprint string, m *manifest, progress func(string),
) (*Upload, error) {
	f, unlock, err := s.use(ctx, fingerprint, progress)
	if err != nil {
		return nil, err
	}
	defer unlock()
	meta, err := readMetadata(ctx, payer, f.metadata, !f.split())
	if err != nil {
		return nil, err
	}
	if meta.Properties[oci.DigestProperty] != m.digest {
		return nil, fmt.Errorf("its property %s was edited", oci.DigestProperty)
	}
	if meta.Properties[oci.FormatProperty] != oci.Format {
		return nil, errors.New("it was converted by release 0.4.0")
	}
	return s.copyOf(f, fingerprint)
}

// isOutdated reports whether an image from a registry has the conversion of release 0.4.0, which does not record where
// the ENTRYPOINT ends.
func isOutdated(i *state.Image) bool {
	return i.Source != nil && i.Source.Protocol == protocolOCI && i.Properties[oci.FormatProperty] != oci.Format
}

// pullAgain converts the manifest of an image again, after its files were lost.
func (s *Service) pullAgain(
	ctx context.Context, client *http.Client, from registrySource, i *state.Image, progress func(string),
) (*Upload, error) {
	c, err := oci.Connect(ctx, client.Transport, from.ref, from.login)
	if err != nil {
		return nil, err
	}
	m := &manifest{registrySource: from, client: c, digest: i.Properties[oci.DigestProperty]}
	payer := s.memoryOf(payerOf(s.cfg.Store.Local(), i.Fingerprint))
	u, err := s.convert(ctx, payer, m, oci.MaxSize, progress)
	if err == nil && u.Fingerprint != i.Fingerprint { // release 0.4.0 may have converted it
		u.Discard()
		m.legacy = true
		u, err = s.convert(ctx, payer, m, oci.MaxSize, progress)
	}
	if err == nil && u.Fingerprint != i.Fingerprint {
		u.Discard()
		return nil, &damagedError{i.Fingerprint, u.Fingerprint}
	}
	return u, err
}

// convert downloads the layers of an image, and converts them into a split image of at most limit bytes. All temporary files
// are in an upload, so the next start removes them after a crash.
func (s *Service) convert(
	ctx context.Context, payer allowance.Payer, m *manifest, limit int64, progress func(string),
) (_ *Upload, err error) {
	defer func() { err = full(err) }()
	image, err := m.client.Image(ctx, m.digest, m.architectures)
	if err != nil {
		return nil, err
	}
	image.Legacy = m.legacy
	var size int64
	for _, l := range image.Layers {
		size += l.Size
	}
	if size > limit {
		return nil, tooLarge(limit)
	}
	scratch, err := s.newUpload()
	if err != nil {
		return nil, err
	}
	defer scratch.Discard()
	root, err := oci.NewRootFS(filepath.Join(scratch.dir, rootfs), expanded(limit), keepReserve(scratch.dir), payer)
	if err != nil {
		return nil, err
	}
	for n, l := range image.Layers {
		label := fmt.Sprintf("layer %d of %d", n+1, len(image.Layers))
		if err := s.applyLayer(ctx, m.client, root, l, filepath.Join(scratch.dir, "layer"), label, progress); err != nil {
			return nil, err
		}
	}
	return s.packConverted(ctx, image, root, limit, progress)
}

// applyLayer downloads a layer to the file at, verifies it, applies it and deletes the file.
func (s *Service) applyLayer(
	ctx context.Context, c *oci.Client, root *oci.RootFS, l oci.Layer, at, label string, progress func(string),
) error {
	file := remoteFile{url: l.Location, sha256: l.SHA256, size: l.Size, label: "Retrieving " + label}
	if err := s.downloadTo(ctx, c.HTTP, at, file, oci.MaxSize, progress); err != nil {
		return err
	}
	blob, err := os.Open(at)
	if err != nil {
		return err
	}
	defer blob.Close()
	if err := root.Apply(ctx, l, newMeter(l.Size, "Unpacking "+label+": ", progress).reader(blob)); err != nil {
		return err
	}
	return os.Remove(at)
}

// packConverted writes the two files of an image whose layers have been applied.
func (s *Service) packConverted(
	ctx context.Context, image *oci.Image, root *oci.RootFS, limit int64, progress func(string),
) (*Upload, error) {
	if err := image.ReplaceStrayOwners(ctx, root); err != nil {
		return nil, err
	}
	u, err := s.newUpload()
	if err != nil {
		return nil, err
	}
	w := &writer{upload: u, sum: sha256.New(), limit: limit}
	err = w.generate(metadataName, func(to io.Writer) error { return image.WriteMetadata(root, to) })
	if err == nil {
		watch := newMeter(root.Size(), "Packing the image: ", progress)
		err = w.generate(rootfsName, func(to io.Writer) error { return root.Pack(ctx, to, watch) })
	}
	if err != nil {
		u.Discard()
		return nil, err
	}
	u.Fingerprint = hex.EncodeToString(w.sum.Sum(nil))
	return u, nil
}

// generate writes a file of the upload with the output of fill.
func (w *writer) generate(name string, fill func(io.Writer) error) error {
	out, in := io.Pipe()
	filled := make(chan error, 1)
	go func() {
		err := fill(in)
		in.CloseWithError(err)
		filled <- err
	}()
	err := w.file(name, out)
	out.CloseWithError(errNotTaken)
	if cause := <-filled; cause != nil && !errors.Is(cause, errNotTaken) {
		return cause
	}
	return err
}

// keepReserve returns a function that refuses n more bytes in dir if they would take the space reserved for the database.
func keepReserve(dir string) func(n int64) error {
	return func(n int64) error {
		room, reserve, err := free(dir)
		if err == nil && n > room-reserve {
			return fmt.Errorf("%d bytes are reserved for the database: %w", reserve, syscall.ENOSPC)
		}
		return err
	}
}

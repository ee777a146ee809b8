package images

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/base/durable/reserve"
	"incusd/internal/base/lock"
	"incusd/internal/controller"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/images/oci"
)

// Config is what a Service needs.
type Config struct {
	controller.Env
	// Dir is the directory of the images. It is created when the first one arrives.
	Dir string
	// DatabaseDir is the directory of the database. It also holds the ledger.
	DatabaseDir string
	// Peer returns a transport to another member, for URLs of its address.
	Peer peer.Transports
	// Operations tracks the automatic updates; it may be nil.
	Operations *operations.Registry
	// Unpacked has what storage pools keep of the images; nil for nothing.
	Unpacked Unpacked
	// Architectures are those of programs that this host can run, the best one first. Agent is how it names itself to
	// image servers.
	Architectures []string
	Agent         string
	// Dial connects to image servers; nil for the network of this host.
	Dial func(ctx context.Context, network, host string) (net.Conn, error)
}

// A Service manages the images of this member. It is safe for concurrent use.
type Service struct {
	cfg Config
	// locks has a lock per fingerprint: shared to read the files, exclusive to add or remove them.
	locks lock.Mutex
	lists lists
	// allowances bounds the concurrent work of each project.
	allowances allowances
	// manifests resolves the names of images in OCI registries.
	manifests oci.Resolver
	// audience broadcasts download progress.
	audience progressHub
	// changed wakes Run after files were added, removed or unpacked here.
	changed controller.Signal
	// inPools caches the contents of Unpacked, since listing the pools may run external tools. Only the Service unpacks
	// images, so the pools are listed again only when this member's set of pools changes.
	inPools lock.Map[bool]
	// pinned has the time at which each image was resolved for an instance, until that has received it.
	pinned lock.Map[time.Time]
	ledger ledger
	swept  sync.Once
	// listed identifies the pools of the last complete listing, and logged has the unknown images that were logged.
	// Only Run uses them.
	listed, logged []string
	// backups is nil until UseBackups is called.
	backups Backups
	// ownKey seals the secrets of a server without a cluster.
	ownKey [32]byte
}

// New returns a Service. Run must be called for it, too.
func New(cfg Config) *Service {
	return &Service{
		cfg: cfg, changed: controller.NewSignal(), ownKey: newKey(), ledger: ledger{path: filepath.Join(cfg.DatabaseDir, "images.json")},
		allowances: newAllowances(),
	}
}

// Wanted holds the sender's options for an image.
type Wanted struct {
	// Project has the image. It must have images of its own.
	Project  string
	Filename string
	// Fingerprint is the expected one; empty if any will do.
	Fingerprint        string
	Public, AutoUpdate bool
	// Properties are laid over those in the image. An empty value removes a property.
	Properties map[string]string
	// Aliases are created together with the image.
	Aliases  []string
	Profiles []string
	// ProfilesOf is the project that asks, and whose profiles these are. It may share the images of another one.
	ProfilesOf string
	// Cached is true if the image is fetched for an instance.
	Cached    bool
	source    *state.ImageSource // where it was downloaded
	latest    bool               // no cached image replaces the answer of the server
	reconvert bool               // see offer.reconvert
}

// Add commits an upload as an image of a project. It blocks until the image is committed and the reachable members have
// their replicas. payer provides the memory for reading the metadata. On failure, the upload is removed.
func (s *Service) Add(ctx context.Context, payer allowance.Payer, u *Upload, w Wanted, by *api.EventRequestor) error {
	defer u.Discard()
	return s.commit(ctx, payer, u, w, by)
}

// commit is Add, but keeps the upload after a failure.
func (s *Service) commit(ctx context.Context, payer allowance.Payer, u *Upload, w Wanted, by *api.EventRequestor) error {
	if w.Fingerprint != "" && w.Fingerprint != u.Fingerprint {
		return api.Errorf(api.BadRequest, "fingerprints don't match, got %s expected %s", u.Fingerprint, w.Fingerprint)
	}
	row, err := s.rowOf(ctx, payer, u, w)
	if err != nil {
		return err
	}
	if w.ProfilesOf != "" && !slices.Equal(w.Profiles, []string{api.DefaultProfile}) && s.cfg.Store.Local().HasOwnImageProfiles(w.ProfilesOf, row.Project) {
		row.Profiles, row.ProjectProfiles = []string{api.DefaultProfile}, map[string][]string{w.ProfilesOf: w.Profiles}
	}
	if old, ok := s.cfg.Store.Local().Image(w.Project, u.Fingerprint); ok && lacksFiles(s.cfg.Store.Local(), old) {
		return s.restoreFiles(ctx, u, old, w, by)
	}
	body := state.ImageCreate{Image: *row, MemberID: s.cfg.Store.ID()}
	for _, name := range w.Aliases {
		body.Aliases = append(body.Aliases, state.ImageAlias{Name: name})
	}
	err = s.publish(u, func() error { return s.cfg.Propose(ctx, state.KindImageCreate, body, by) })
	if err == nil && !w.Cached { // a launch does not wait for replicas of what can be downloaded again
		s.replicate(ctx, u.Fingerprint)
	}
	return err
}

// lacksFiles reports whether no member has the files of an image, as after a restore onto new disks.
func lacksFiles(view *raftstore.View, row *state.Image) bool {
	return len(view.ImageHolders(row.Fingerprint)) == 0
}

// restoreFiles gives an image without files those of an upload, and applies the request's options to it.
func (s *Service) restoreFiles(ctx context.Context, u *Upload, row *state.Image, w Wanted, by *api.EventRequestor) error {
	if err := s.claim(ctx, row, w, by); err != nil {
		return err
	}
	body := state.ImageFiles{MemberID: s.cfg.Store.ID(), Has: []string{u.Fingerprint}}
	return s.publish(u, func() error { return s.cfg.Propose(ctx, state.KindImageFiles, body, nil) })
}

// rowOf builds the row of an upload from its metadata and the options.
func (s *Service) rowOf(ctx context.Context, payer allowance.Payer, u *Upload, w Wanted) (*state.Image, error) {
	meta, err := u.metadata(ctx, payer)
	if err != nil {
		return nil, err
	}
	row := &state.Image{
		Project: w.Project, Fingerprint: u.Fingerprint, Filename: w.Filename, Architecture: meta.Architecture, Size: u.Size,
		Public: w.Public, AutoUpdate: w.AutoUpdate, Properties: map[string]string{}, Profiles: w.Profiles,
		Cached: w.Cached, Source: w.source, CreatedAt: meta.CreatedAt, ExpiresAt: meta.ExpiresAt, UploadedAt: s.cfg.Now().UTC(),
	}
	if u.Filename != "" {
		row.Filename = u.Filename
	}
	for _, properties := range []map[string]string{meta.Properties, w.Properties} {
		for key, value := range properties {
			row.Properties[key] = value
			if value == "" {
				delete(row.Properties, key)
			}
		}
	}
	return row, nil
}

// publish moves an upload into place, and commits it to the cluster with commit.
func (s *Service) publish(u *Upload, commit func() error) error {
	// Run must not remove the files before the cluster knows that they are needed.
	defer s.locks.Lock(u.Fingerprint)()
	if err := s.keep(u); err != nil {
		return full(err)
	}
	if err := commit(); err != nil {
		s.changed.Notify() // the files may be superfluous
		return err
	}
	s.updateLedger(s.cfg.Store.Local(), []string{u.Fingerprint}, nil) // the files may have been those of an unknown image
	return nil
}

// metadata reads what the upload says of itself.
func (u *Upload) metadata(ctx context.Context, payer allowance.Payer) (*Metadata, error) {
	f, err := openFiles(u.dir)
	if err != nil {
		return nil, err
	}
	defer f.close()
	if squashed, err := isSquashfs(f.metadata); err != nil || squashed && !f.split() {
		if err != nil {
			return nil, err
		}
		return squashedMetadata(ctx, payer, f.metadata.Name())
	}
	return readMetadata(ctx, payer, f.metadata, !f.split())
}

// Unpack unpacks an image into a directory, which gets its rootfs and the files of its metadata. If this member lacks the
// files, or if they are damaged, it gets them from another member first. progress is called with a progress message. If
// Unpack fails, the directory has an unusable part of the image. It fails with api.ProjectLimit as soon as the image takes
// more than limit bytes, unless that is 0.
func (s *Service) Unpack(ctx context.Context, fingerprint, into string, limit int64, progress func(string)) error {
	payer := s.memoryOf(payerOf(s.cfg.Store.Local(), fingerprint))
	f, unlock, err := s.use(ctx, fingerprint, progress)
	if err != nil {
		return err
	}
	defer unlock()
	if s.cfg.Unpacked != nil {
		s.inPools.Set(fingerprint, true)
	}
	defer s.changed.Notify() // the image may have been deleted meanwhile
	defer s.pinned.Delete(fingerprint)
	return f.extract(ctx, into, &budget{limit: limit, guard: reserve.FromContext(ctx), payer: payer}, progress)
}

// use returns the verified files of an image. They stay there until the caller calls unlock.
func (s *Service) use(ctx context.Context, fingerprint string, progress func(string)) (f *files, unlock func(), err error) {
	for try := 1; ; try++ {
		f, unlock, err = s.open(ctx, fingerprint)
		isDamaged := errors.As(err, new(*damagedError))
		if err == nil || !isDamaged && !errors.Is(err, fs.ErrNotExist) || try == 3 {
			return f, unlock, err
		}
		if isDamaged {
			s.cfg.Log.Error("image files are corrupt; fetching them again", "fingerprint", fingerprint, "err", err)
		}
		if err := s.fetch(ctx, fingerprint, isDamaged, progress); err != nil {
			return nil, nil, err
		}
	}
}

// open is use for an image that this member has.
func (s *Service) open(ctx context.Context, fingerprint string) (*files, func(), error) {
	done := s.locks.RLock(fingerprint)
	f, err := openFiles(s.imageDir(fingerprint))
	if err != nil {
		done()
		return nil, nil, err
	}
	if err := f.verify(ctx, fingerprint); err != nil {
		f.close()
		done()
		return nil, nil, err
	}
	return f, func() { f.close(); done() }, nil
}

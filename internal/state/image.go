package state

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
	"incusd/internal/base/collect"
)

// ProjectFeatureImages decides whether a project has images and aliases of its own.
const ProjectFeatureImages = "features.images"

// Image is the row of an image in one project. Equal images in several projects have the same files; see ImageFile.
type Image struct {
	Project string `json:"project"`
	// Fingerprint is the SHA-256 of the files, in hex.
	Fingerprint string `json:"fingerprint"`
	// Filename is the name that the uploaded file had.
	Filename     string            `json:"filename,omitempty"`
	Architecture string            `json:"architecture"`
	Size         int64             `json:"size"` // in bytes, of all files together
	Public       bool              `json:"public,omitempty"`
	AutoUpdate   bool              `json:"auto_update,omitempty"`
	Properties   map[string]string `json:"properties,omitempty"`
	// Profiles are the default profiles of instances created from the image.
	Profiles []string `json:"profiles,omitempty"`
	// ProjectProfiles has the same for projects that share the image; see View.ImageProfiles.
	ProjectProfiles map[string][]string `json:"project_profiles,omitempty"`
	// Cached is true if the image was fetched for an instance, and not by a user.
	Cached bool `json:"cached,omitempty"`
	// Source is where the image came from; nil if it was uploaded.
	Source     *ImageSource `json:"source,omitempty"`
	CreatedAt  time.Time    `json:"created_at,omitzero"`
	ExpiresAt  time.Time    `json:"expires_at,omitzero"`
	UploadedAt time.Time    `json:"uploaded_at,omitzero"`
	LastUsedAt time.Time    `json:"last_used_at,omitzero"`
}

// ImageSource names an image on an image server.
type ImageSource struct {
	Server      string `json:"server"`
	Protocol    string `json:"protocol"`
	Alias       string `json:"alias"`
	Certificate string `json:"certificate,omitempty"`
	// PublicOnly is true if the image was requested by a restricted client, which must not reach private addresses
	// through the members.
	PublicOnly bool `json:"public_only,omitempty"`
}

// Is reports whether both name the same image, regardless of the requestor.
func (s ImageSource) Is(other ImageSource) bool {
	s.PublicOnly = other.PublicOnly
	return s == other
}

// ImageFile records which members hold the files of an image. The row exists as long as any project has the image.
type ImageFile struct {
	Fingerprint string `json:"fingerprint"`
	// Members holds member IDs, in order. Some may be those of members that were removed.
	Members []string `json:"members,omitempty"`
}

const (
	KindImageCreate = "image.create"
	KindImageUpdate = "image.update"
	KindImageDelete = "image.delete"
	KindImageFiles  = "image.files"
	KindImageUse    = "image.use"
)

var imageCommands = []command{
	declare(KindImageCreate, applyImageCreate, authorizeImageCreate),
	declare(KindImageUpdate, applyImageUpdate,
		requireProject(func(_ *readTx, b *ImageUpdate) string { return b.Project })),
	declare(KindImageDelete, applyImageDelete,
		requireProject(func(_ *readTx, b *ImageDelete) string { return b.Project })),
	declare(KindImageFiles, applyImageFiles, requireAdmin),
	declare(KindImageUse, applyImageUse, requireAdmin),
}

// ImageCreate is the body of "image.create".
type ImageCreate struct {
	Image Image `json:"image"`
	// Aliases are created with the image. Their fingerprint is that of the image.
	Aliases []ImageAlias `json:"aliases,omitempty"`
	// MemberID is the member that has the files.
	MemberID string `json:"member_id"`
}

// ImageUpdate is the body of "image.update".
type ImageUpdate struct {
	Project     string            `json:"project"`
	Fingerprint string            `json:"fingerprint"`
	Public      bool              `json:"public"`
	AutoUpdate  bool              `json:"auto_update"`
	Properties  map[string]string `json:"properties"`
	Profiles    []string          `json:"profiles"`
	ExpiresAt   time.Time         `json:"expires_at,omitzero"`
	// ProjectProfiles replaces the lists of these projects, and leaves the others.
	ProjectProfiles map[string][]string `json:"project_profiles,omitempty"`
	// Keep clears Cached, so that the image does not expire as unused.
	Keep bool `json:"keep,omitempty"`
	// Source, if not nil, replaces the source of automatic updates.
	Source *ImageSource `json:"source,omitempty"`
	// Expect is Image.Hash as the proposer saw it. The command is rejected with PreconditionFail if that has changed.
	Expect string `json:"expect"`
}

// ImageDelete is the body of "image.delete". The image's aliases go with it.
type ImageDelete struct {
	Project     string `json:"project"`
	Fingerprint string `json:"fingerprint"`
	// UnusedSince, if not zero, is for a cached image. The command is rejected with PreconditionFail if the image is no
	// longer cached, or has been used since.
	UnusedSince time.Time `json:"unused_since,omitzero"`
}

// ImageFiles is the body of "image.files": a member reports the images whose files it holds. Deleted images
// are ignored.
type ImageFiles struct {
	MemberID string `json:"member_id"`
	// Has and Lacks list the fingerprints of images whose files the member has gained and lost.
	Has   []string `json:"has,omitempty"`
	Lacks []string `json:"lacks,omitempty"`
}

// ImageUse is the body of "image.use": an instance is created from the image.
type ImageUse struct {
	Project     string `json:"project"`
	Fingerprint string `json:"fingerprint"`
}

var imageTable = &table[Image]{
	name:  "image",
	topic: topicEntities,
	indexes: []index[Image]{
		{name: primary, key: func(i *Image) string { return imageKey(i.Project, i.Fingerprint) }},
		{name: "fingerprint", key: func(i *Image) string { return i.Fingerprint }, many: true},
	},
	limit:   MaxImages,
	charges: perRow("images", MaxImages, func(i *Image) string { return i.Project }),
	derive:  (*transaction).accountImage,
	project: restrict(func(i *Image) *string { return &i.Project }), // for ProjectProfiles, see editProjectProfiles
}

var imageFileTable = &table[ImageFile]{
	name:    "image-file",
	topic:   topicEntities,
	indexes: []index[ImageFile]{{name: primary, key: func(f *ImageFile) string { return f.Fingerprint }}},
	member:  retain[ImageFile](), // ImageHolders skips former members
}

func imageKey(project, fingerprint string) string { return project + separator + fingerprint }

// Hash is a SHA-256 of what "image.update" writes, in hex.
func (i *Image) Hash() string {
	hash := hashOf(i.Public, i.AutoUpdate, WithoutEmpty(i.Properties), i.Profiles, i.ExpiresAt)
	if len(i.ProjectProfiles) > 0 {
		return hashOf(hash, i.ProjectProfiles)
	}
	return hash
}

func (i *Image) url() string { return api.InProject(source("/1.0/images", i.Fingerprint), i.Project) }

// Image returns the image with that whole fingerprint in exactly that project.
func (v *View) Image(project, fingerprint string) (*Image, bool) {
	return imageTable.get(v.txn, primary, imageKey(project, fingerprint))
}

// ImagesFrom returns the images of exactly that project whose fingerprints begin with prefix, by fingerprint.
func (v *View) ImagesFrom(project, prefix string) []*Image {
	return imageTable.withPrefix(v.txn, primary, imageKey(project, prefix))
}

// Images returns the images of all projects, by project and fingerprint.
func (v *View) Images() []*Image { return imageTable.list(v.txn, primary) }

// ImageExists reports whether any project has the image.
func (v *View) ImageExists(fingerprint string) bool {
	_, ok := imageFileTable.get(v.txn, primary, fingerprint)
	return ok
}

// ImageFingerprints returns the fingerprints of the images of all projects, each once and in order.
func (v *View) ImageFingerprints() []string {
	return collect.Map(imageFileTable.list(v.txn, primary), func(f *ImageFile) string { return f.Fingerprint })
}

// ImageHolders returns the members that have the files of an image, by name.
func (v *View) ImageHolders(fingerprint string) []*Member {
	f, ok := imageFileTable.get(v.txn, primary, fingerprint)
	if !ok {
		return nil
	}
	var out []*Member
	for _, id := range f.Members {
		if m, ok := memberTable.get(v.txn, primary, id); ok {
			out = append(out, m)
		}
	}
	slices.SortFunc(out, func(a, b *Member) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// ImagesOn returns the sorted fingerprints of the images that the member is recorded to hold.
func (v *View) ImagesOn(memberID string) []string {
	files := imageFileTable.list(v.txn, primary)
	held := collect.Filter(files, func(f *ImageFile) bool { return slices.Contains(f.Members, memberID) })
	return collect.Map(held, func(f *ImageFile) string { return f.Fingerprint })
}

// OnlyImagesOn returns the fingerprints of the images that no other remaining member holds.
func (v *View) OnlyImagesOn(memberID string) []string {
	return slices.DeleteFunc(v.ImagesOn(memberID), func(fingerprint string) bool {
		return slices.ContainsFunc(v.ImageHolders(fingerprint),
			func(m *Member) bool { return m.ID != memberID && m.Removal == nil && !m.unavailable() })
	})
}

func imagesIn(txn *memdb.Txn, project string) []*Image {
	return imageTable.withPrefix(txn, primary, imageKey(project, ""))
}

func applyImageCreate(tx *transaction, b *ImageCreate) (any, error) {
	i := b.Image
	p, ok := projectOf(tx.Txn, i.Project)
	switch {
	case !ok:
		return nil, api.Errorf(api.NotFound, "Project not found")
	case !p.Enabled(ProjectFeatureImages):
		return nil, api.Errorf(api.Conflict, "Project %q has features.images disabled", p.Name).
			WithHint("%s was disabled concurrently; repeat the command to create it in project %q", ProjectFeatureImages, api.DefaultProject)
	case !IsFingerprint(i.Fingerprint):
		return nil, badRequest("Invalid image fingerprint %.80q", i.Fingerprint)
	case i.Size < 0:
		return nil, badRequest("The size of an image cannot be negative")
	case imageTable.isFull(tx.counts):
		return nil, api.Errorf(api.TooMany, "There are %d images, which is the limit", MaxImages).
			WithHint("delete unused ones: incus image delete IMAGE")
	}
	if _, exists := imageTable.get(tx.Txn, primary, imageKey(i.Project, i.Fingerprint)); exists {
		return nil, api.Errorf(api.Conflict, "Image with same fingerprint already exists").
			WithHint("incus image show %s shows it", i.Fingerprint[:12])
	}
	if _, ok := memberTable.get(tx.Txn, primary, b.MemberID); !ok {
		return nil, refuse(api.MemberNotFound)
	}
	if err := tx.checkImage(&i); err != nil {
		return nil, err
	}
	if err := tx.permitImage(&i); err != nil {
		return nil, err
	}
	imageTable.put(tx, &i)
	tx.recordHolder(i.Fingerprint, b.MemberID, true)
	tx.emitImage(&i, "created", map[string]any{"type": "container"})
	for _, alias := range b.Aliases {
		alias.Project, alias.Fingerprint = i.Project, i.Fingerprint
		if err := tx.addAlias(&alias); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// IsFingerprint reports whether text is a SHA-256 in lower-case hex. It becomes the name of a directory on the members.
func IsFingerprint(text string) bool {
	return len(text) == 64 && strings.Trim(text, "0123456789abcdef") == ""
}

// checkImage validates the user-writable fields of an image.
func (tx *readTx) checkImage(i *Image) error {
	if err := checkEntityConfig("", i.Properties); err != nil {
		return err
	}
	size := len(i.Filename) + len(i.Architecture) + textSize(i.Properties)
	if size > MaxEntityConfig {
		return api.Errorf(api.TooLarge, "The properties of the image have %d bytes, the limit is %d", size, MaxEntityConfig)
	}
	for _, project := range slices.Sorted(maps.Keys(i.ProjectProfiles)) {
		if err := tx.checkImageProfiles(project, i.ProjectProfiles[project]); err != nil {
			return err
		}
	}
	return tx.checkImageProfiles(ownerOf(tx.Txn, i.Project, ProjectFeatureProfiles), i.Profiles)
}

func applyImageUpdate(tx *transaction, b *ImageUpdate) (any, error) {
	old, err := tx.image(b.Project, b.Fingerprint)
	if err != nil {
		return nil, err
	}
	if !old.hasHash(b.Expect) {
		return nil, refuse(api.PreconditionFail)
	}
	next := *old
	next.Public = b.Public
	next.AutoUpdate = b.AutoUpdate
	next.Properties = b.Properties
	next.Profiles = b.Profiles
	next.ExpiresAt = b.ExpiresAt
	next.Cached = old.Cached && !b.Keep
	next.addProjectProfiles(b.ProjectProfiles)
	if b.Source != nil {
		next.Source = b.Source
	}
	if err := tx.checkImage(&next); err != nil {
		return nil, err
	}
	imageTable.put(tx, &next)
	tx.emitImage(&next, "updated", nil)
	return nil, nil
}

func applyImageDelete(tx *transaction, b *ImageDelete) (any, error) {
	i, err := tx.image(b.Project, b.Fingerprint)
	if err != nil {
		return nil, err
	}
	if !b.UnusedSince.IsZero() && (!i.Cached || i.LastUse().After(b.UnusedSince)) {
		return nil, refuse(api.PreconditionFail)
	}
	imageTable.drop(tx, i)
	tx.emitImage(i, "deleted", nil)
	for _, a := range aliasesOf(tx.Txn, i) {
		imageAliasTable.drop(tx, a)
		tx.emitAlias(a, "deleted", nil)
	}
	tx.dropImageFiles(i.Fingerprint)
	return nil, nil
}

func (tx *readTx) image(project, fingerprint string) (*Image, error) {
	i, ok := imageTable.get(tx.Txn, primary, imageKey(project, fingerprint))
	if !ok {
		return nil, api.Errorf(api.NotFound, "Image not found")
	}
	return i, nil
}

func applyImageFiles(tx *transaction, b *ImageFiles) (any, error) {
	if _, ok := memberTable.get(tx.Txn, primary, b.MemberID); !ok {
		return nil, refuse(api.MemberNotFound)
	}
	for _, fingerprint := range b.Has {
		tx.recordHolder(fingerprint, b.MemberID, true)
	}
	for _, fingerprint := range b.Lacks {
		tx.recordHolder(fingerprint, b.MemberID, false)
	}
	return nil, nil
}

func applyImageUse(tx *transaction, b *ImageUse) (any, error) {
	i, err := tx.image(b.Project, b.Fingerprint)
	if err != nil {
		return nil, err
	}
	next := *i
	next.LastUsedAt = tx.now
	imageTable.put(tx, &next)
	return nil, nil
}

// recordHolder records whether a member holds the files of an image, if any project has that image. It drops removed
// members.
func (tx *transaction) recordHolder(fingerprint, memberID string, has bool) {
	if _, ok := imageTable.get(tx.Txn, "fingerprint", fingerprint); !ok {
		return
	}
	next := ImageFile{Fingerprint: fingerprint}
	if f, ok := imageFileTable.get(tx.Txn, primary, fingerprint); ok {
		next.Members = slices.DeleteFunc(slices.Clone(f.Members), func(id string) bool {
			_, ok := memberTable.get(tx.Txn, primary, id)
			return !ok || id == memberID
		})
	}
	if has {
		next.Members = append(next.Members, memberID)
		slices.Sort(next.Members)
	}
	imageFileTable.put(tx, &next)
}

func (tx *transaction) emitImage(i *Image, what string, context map[string]any) {
	tx.add(Event{Action: "image-" + what, Source: i.url(), Project: i.Project, Context: context})
}

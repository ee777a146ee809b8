package state

import (
	"maps"
	"slices"
	"strings"
	"time"

	"incusd/api"
)

const KindImageReplace = "image.replace"

var imageReplaceCommands = []command{
	declare(KindImageReplace, applyImageReplace,
		requireProject(func(_ *readTx, b *ImageReplace) string { return b.Project })),
}

// ImageReplace is the body of "image.replace": a newer build replaces an image. It inherits the user
// settings of the old one, including those changed during the download. If the project already has the newer build,
// that image inherits them.
type ImageReplace struct {
	Project     string `json:"project"`
	Fingerprint string `json:"fingerprint"` // of the old build
	// Image is the newer build. Its user-writable fields are ignored.
	Image Image `json:"image"`
	// MemberID is the member that has the files.
	MemberID string `json:"member_id"`
}

func applyImageReplace(tx *transaction, b *ImageReplace) (any, error) {
	old, err := tx.image(b.Project, b.Fingerprint)
	if err != nil {
		return nil, err
	}
	next := b.Image
	next.Project = b.Project
	switch {
	case !IsFingerprint(next.Fingerprint) || next.Fingerprint == old.Fingerprint:
		return nil, badRequest("Invalid image fingerprint %.80q", next.Fingerprint)
	case next.Size < 0:
		return nil, badRequest("The size of an image cannot be negative")
	}
	if _, ok := memberTable.get(tx.Txn, primary, b.MemberID); !ok {
		return nil, refuse(api.MemberNotFound)
	}
	there, exists := imageTable.get(tx.Txn, primary, imageKey(b.Project, next.Fingerprint))
	next.Public, next.AutoUpdate, next.Cached = old.Public, old.AutoUpdate, old.Cached
	if exists {
		next = *there
		next.Cached = there.Cached && old.Cached
	}
	next.inherit(old)
	owner := ownerOf(tx.Txn, next.Project, ProjectFeatureProfiles)
	next.Profiles = slices.DeleteFunc(slices.Clone(next.Profiles), func(name string) bool {
		_, ok := findProfile(tx.Txn, owner, name)
		return !ok
	})
	if err := tx.checkImage(&next); err != nil {
		return nil, err
	}
	imageTable.drop(tx, old)
	if !exists {
		if err := tx.permitImage(&next); err != nil {
			return nil, err
		}
	}
	imageTable.put(tx, &next)
	tx.recordHolder(next.Fingerprint, b.MemberID, true)
	for _, a := range aliasesOf(tx.Txn, old) {
		moved := *a
		moved.Fingerprint = next.Fingerprint
		imageAliasTable.put(tx, &moved)
	}
	tx.dropImageFiles(old.Fingerprint)
	if !exists {
		tx.emitImage(&next, "created", map[string]any{"type": "container"})
	}
	tx.emitImage(old, "refreshed", nil)
	return nil, nil
}

// inherit copies the user settings of an older build to an image. The newer build's properties take precedence, and the
// old build's host requirements are dropped.
func (i *Image) inherit(old *Image) {
	i.Public, i.AutoUpdate = i.Public || old.Public, i.AutoUpdate || old.AutoUpdate
	i.Source, i.Profiles = old.Source, old.Profiles
	i.addProjectProfiles(old.ProjectProfiles)
	if i.LastUsedAt.Before(old.LastUsedAt) {
		i.LastUsedAt = old.LastUsedAt
	}
	properties := maps.Clone(old.Properties)
	maps.DeleteFunc(properties, func(key, _ string) bool { return strings.HasPrefix(key, "requirements.") })
	if properties == nil {
		properties = map[string]string{}
	}
	maps.Copy(properties, i.Properties)
	i.Properties = properties
}

// dropImageFiles drops the file record of an image if no project has the image.
func (tx *transaction) dropImageFiles(fingerprint string) {
	if _, used := imageTable.get(tx.Txn, "fingerprint", fingerprint); used {
		return
	}
	if f, ok := imageFileTable.get(tx.Txn, primary, fingerprint); ok {
		imageFileTable.drop(tx, f)
	}
}

// LastUse returns when an instance was last created from the image or, if never, when the image was added.
func (i *Image) LastUse() time.Time {
	if i.LastUsedAt.IsZero() {
		return i.UploadedAt
	}
	return i.LastUsedAt
}

package state

import (
	"strings"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// ImageAlias is a name of an image in a project, such as "debian/13".
type ImageAlias struct {
	Project     string `json:"project"`
	Name        string `json:"name"`
	Description string `json:"description,omitempty"`
	// Fingerprint is that of the image, which is in the same project.
	Fingerprint string `json:"fingerprint"`
}

const (
	KindImageAliasCreate = "image-alias.create"
	KindImageAliasUpdate = "image-alias.update"
	KindImageAliasRename = "image-alias.rename"
	KindImageAliasDelete = "image-alias.delete"
)

var imageAliasCommands = []command{
	declare(KindImageAliasCreate, applyImageAliasCreate,
		requireProject(func(_ *readTx, b *ImageAliasCreate) string { return b.Alias.Project })),
	declare(KindImageAliasUpdate, applyImageAliasUpdate,
		requireProject(func(_ *readTx, b *ImageAliasUpdate) string { return b.Alias.Project })),
	declare(KindImageAliasRename, applyImageAliasRename,
		requireProject(func(_ *readTx, b *ImageAliasRename) string { return b.Project })),
	declare(KindImageAliasDelete, applyImageAliasDelete,
		requireProject(func(_ *readTx, b *ImageAliasDelete) string { return b.Project })),
}

// ImageAliasCreate is the body of "image-alias.create".
type ImageAliasCreate struct {
	Alias ImageAlias `json:"alias"`
}

// ImageAliasUpdate is the body of "image-alias.update".
type ImageAliasUpdate struct {
	Alias ImageAlias `json:"alias"`
	// Expect is ImageAlias.Hash as the proposer saw it. The command is rejected with PreconditionFail if that has
	// changed.
	Expect string `json:"expect"`
}

// ImageAliasRename is the body of "image-alias.rename".
type ImageAliasRename struct {
	Project string `json:"project"`
	Name    string `json:"name"`
	NewName string `json:"new_name"`
}

// ImageAliasDelete is the body of "image-alias.delete".
type ImageAliasDelete struct {
	Project string `json:"project"`
	Name    string `json:"name"`
}

var imageAliasTable = &table[ImageAlias]{
	name:  "image-alias",
	topic: topicEntities,
	indexes: []index[ImageAlias]{
		{name: primary, key: func(a *ImageAlias) string { return aliasKey(a.Project, a.Name) }},
		{name: "image", key: func(a *ImageAlias) string { return imageKey(a.Project, a.Fingerprint) }, many: true},
	},
	limit:   MaxImageAliases,
	charges: perRow("image aliases", MaxImageAliases, func(a *ImageAlias) string { return a.Project }),
	project: custom[ImageAlias]("applyImageDelete"),
}

func aliasKey(project, name string) string { return project + separator + name }

// Hash is a SHA-256 of what "image-alias.update" writes, in hex.
func (a *ImageAlias) Hash() string { return hashOf(a.Description, a.Fingerprint) }

// ImageAlias returns the alias of that name in exactly that project.
func (v *View) ImageAlias(project, name string) (*ImageAlias, bool) {
	return imageAliasTable.get(v.txn, primary, aliasKey(project, name))
}

// ImageAliasesIn returns the aliases of exactly that project, by name.
func (v *View) ImageAliasesIn(project string) []*ImageAlias {
	return imageAliasTable.withPrefix(v.txn, primary, aliasKey(project, ""))
}

// ImageAliases returns the aliases of all projects, by project and name.
func (v *View) ImageAliases() []*ImageAlias { return imageAliasTable.list(v.txn, primary) }

// AliasesOf returns the aliases of an image, by name.
func (v *View) AliasesOf(i *Image) []*ImageAlias { return aliasesOf(v.txn, i) }

func aliasesOf(txn *memdb.Txn, i *Image) []*ImageAlias {
	return imageAliasTable.list(txn, "image", imageKey(i.Project, i.Fingerprint))
}

func applyImageAliasCreate(tx *transaction, b *ImageAliasCreate) (any, error) {
	return nil, tx.addAlias(&b.Alias)
}

func (tx *transaction) addAlias(a *ImageAlias) error {
	if err := checkAliasName(a.Name); err != nil {
		return err
	}
	if imageAliasTable.isFull(tx.counts) {
		return api.Errorf(api.TooMany, "There are %d aliases of images, which is the limit", MaxImageAliases).
			WithHint("delete unused ones: incus image alias delete ALIAS")
	}
	if err := tx.freeAlias(a.Project, a.Name); err != nil {
		return err
	}
	if err := tx.checkAlias(a); err != nil {
		return err
	}
	imageAliasTable.put(tx, a)
	tx.emitAlias(a, "created", map[string]any{"target": a.Fingerprint})
	return nil
}

// checkAliasName checks a name whose parts, between slashes, follow the rules for other names.
func checkAliasName(name string) error {
	if len(name) > maxKeyText {
		return api.Errorf(api.NameInvalid, "Invalid image alias name: it has %d bytes, the limit is %d", len(name), maxKeyText)
	}
	for part := range strings.SplitSeq(name, "/") {
		if err := api.ValidateName(part); err != nil {
			return api.Errorf(api.NameInvalid, "Invalid image alias name: %v", err)
		}
	}
	return nil
}

func (tx *readTx) freeAlias(project, name string) error {
	if _, taken := imageAliasTable.get(tx.Txn, primary, aliasKey(project, name)); taken {
		return api.Errorf(api.Conflict, "Alias %q already exists", name)
	}
	return nil
}

// checkAlias checks the description of an alias, and whether its image exists.
func (tx *readTx) checkAlias(a *ImageAlias) error {
	if err := checkEntityConfig(a.Description); err != nil {
		return err
	}
	_, err := tx.image(a.Project, a.Fingerprint)
	return err
}

func (tx *readTx) alias(project, name string) (*ImageAlias, error) {
	a, ok := imageAliasTable.get(tx.Txn, primary, aliasKey(project, name))
	if !ok {
		return nil, api.Errorf(api.NotFound, "Image alias not found")
	}
	return a, nil
}

func applyImageAliasUpdate(tx *transaction, b *ImageAliasUpdate) (any, error) {
	old, err := tx.alias(b.Alias.Project, b.Alias.Name)
	if err != nil {
		return nil, err
	}
	if b.Expect != old.Hash() {
		return nil, refuse(api.PreconditionFail)
	}
	if err := tx.checkAlias(&b.Alias); err != nil {
		return nil, err
	}
	imageAliasTable.put(tx, &b.Alias)
	tx.emitAlias(&b.Alias, "updated", nil)
	return nil, nil
}

func applyImageAliasRename(tx *transaction, b *ImageAliasRename) (any, error) {
	a, err := tx.alias(b.Project, b.Name)
	if err != nil {
		return nil, err
	}
	if err := checkAliasName(b.NewName); err != nil {
		return nil, err
	}
	if err := tx.freeAlias(b.Project, b.NewName); err != nil {
		return nil, err
	}
	imageAliasTable.drop(tx, a)
	next := *a
	next.Name = b.NewName
	imageAliasTable.put(tx, &next)
	tx.emitAlias(&next, "renamed", map[string]any{"old_name": b.Name})
	return nil, nil
}

func applyImageAliasDelete(tx *transaction, b *ImageAliasDelete) (any, error) {
	a, err := tx.alias(b.Project, b.Name)
	if err != nil {
		return nil, err
	}
	imageAliasTable.drop(tx, a)
	tx.emitAlias(a, "deleted", nil)
	return nil, nil
}

func (tx *transaction) emitAlias(a *ImageAlias, what string, context map[string]any) {
	tx.add(Event{
		Action: "image-alias-" + what, Source: api.InProject(source("/1.0/images/aliases", a.Name), a.Project), Project: a.Project,
		Context: context,
	})
}

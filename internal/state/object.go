package state

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"incusd/api"
)

// An Object is the common part of the rows of an ObjectKind.
type Object struct {
	Project     string `json:"project"`
	Name        string `json:"name"`
	Description string `json:"description,omitempty"`
	// Config has only user.* keys.
	Config map[string]string `json:"config,omitempty"`
}

func (o *Object) key() string { return o.Project + separator + o.Name }

// An ObjectKind is a resource that consists of its row alone: it has a name in a project, and no member creates it on its
// host or reports on it. The kind provides the commands, their policies and events, and the queries. T embeds Object.
type ObjectKind[T any] struct {
	// Name is the prefix of the commands and events, such as "network-acl". With an "s", it is the path of the collection.
	Name string
	// ProjectFeature decides whether a project has its own objects, or uses those of the default project.
	ProjectFeature string
	// Object returns the common part of a row.
	Object func(*T) *Object

	table *table[T]
	texts objectTexts
	// maxRow bounds a row, in bytes of JSON.
	maxRow    int
	checkName func(name string) error
	// check validates the other fields of a row, which is already in the table.
	check func(tx *readTx, row *T) error
	// users returns the URLs of everything that refers to the objects of a project, by the objects' names.
	users func(tx *readTx, project string) map[string][]string
	// granted returns the names of the default project's objects that a restricted project can see. If it is nil, none are.
	granted func(p *Project) []string
}

// objectTexts has the parts of messages in which Incus differs between the kinds.
type objectTexts struct {
	noun string // "network ACL"
	// inUse completes "Cannot delete".
	inUse string
	// command is the command group of the client.
	command string
}

// ObjectCreate is the body of "KIND.create".
type ObjectCreate[T any] struct {
	Row T `json:"row"`
}

// ObjectUpdate is the body of "KIND.update".
type ObjectUpdate[T any] struct {
	Row T `json:"row"`
	// Expect is ObjectKind.Hash as the proposer saw it. The command is rejected with PreconditionFail if that has changed.
	Expect string `json:"expect"`
}

// ObjectRename is the body of "KIND.rename". It is rejected with InUse while anything refers to the object.
type ObjectRename struct {
	Project string `json:"project"`
	Name    string `json:"name"`
	NewName string `json:"new_name"`
}

// ObjectDelete is the body of "KIND.delete". It is rejected with InUse while anything else refers to the object.
type ObjectDelete struct {
	Project string `json:"project"`
	Name    string `json:"name"`
}

// Command returns the kind of the command with the verb create, update, rename or delete.
func (k *ObjectKind[T]) Command(verb string) string { return k.Name + "." + verb }

func (k *ObjectKind[T]) commands() []command {
	return []command{
		declare(k.Command("create"), k.applyCreate,
			requireProject(func(_ *readTx, b *ObjectCreate[T]) string { return k.Object(&b.Row).Project })),
		declare(k.Command("update"), k.applyUpdate,
			requireProject(func(_ *readTx, b *ObjectUpdate[T]) string { return k.Object(&b.Row).Project })),
		declare(k.Command("rename"), k.applyRename, requireProject(func(_ *readTx, b *ObjectRename) string { return b.Project })),
		declare(k.Command("delete"), k.applyDelete, requireProject(func(_ *readTx, b *ObjectDelete) string { return b.Project })),
	}
}

// Path returns the path of the collection in the API.
func (k *ObjectKind[T]) Path() string { return "/1.0/" + k.Name + "s" }

// Hash is a SHA-256 of a row, in hex.
func (k *ObjectKind[T]) Hash(row *T) string { return hashOf(row) }

// URL returns the URL of a row in the API.
func (k *ObjectKind[T]) URL(row *T) string { return k.Object(row).url(k.Name) }

func (o *Object) url(kind string) string {
	return api.InProject(source("/1.0/"+kind+"s", o.Name), o.Project)
}

// Find returns the object of that name in exactly that project. It fails with api.NotFound.
func (k *ObjectKind[T]) Find(v *View, project, name string) (*T, error) {
	row, ok := k.table.get(v.txn, primary, project+separator+name)
	if !ok {
		return nil, k.ErrNotFound()
	}
	return row, nil
}

// ErrNotFound returns the error for an object that does not exist.
func (k *ObjectKind[T]) ErrNotFound() error {
	return api.Errorf(api.NotFound, "%s not found", strings.ToUpper(k.texts.noun[:1])+k.texts.noun[1:]).
		WithHint("see %s list", k.texts.command)
}

// List returns the objects of exactly that project, or of all if that is empty, by project and name.
func (k *ObjectKind[T]) List(v *View, project string) []*T {
	return k.table.withPrefix(v.txn, primary, keyIf(project != "", project+separator))
}

// Shows reports whether a project can see and use an object of its own, or of the project from which it inherits them.
func (k *ObjectKind[T]) Shows(v *View, project string, row *T) bool {
	p, ok := v.Project(project)
	if o := k.Object(row); ok && p.restricted() && o.Project != project {
		return k.granted != nil && slices.Contains(k.granted(p), o.Name)
	}
	return true
}

// UsedBy returns the sorted URLs of everything that refers to the objects of a project, by the objects' names.
func (k *ObjectKind[T]) UsedBy(v *View, project string) map[string][]string {
	users := k.users(v.read(), project)
	for _, name := range slices.Sorted(maps.Keys(users)) {
		slices.Sort(users[name])
		users[name] = slices.Compact(users[name])
	}
	return users
}

func (k *ObjectKind[T]) applyCreate(tx *transaction, b *ObjectCreate[T]) (any, error) {
	row := b.Row
	o := k.Object(&row)
	switch p, ok := projectOf(tx.Txn, o.Project); {
	case !ok:
		return nil, api.Errorf(api.NotFound, "Project not found")
	case !p.Enabled(k.ProjectFeature):
		return nil, badRequest("Project %q does not have its own %ss", o.Project, k.texts.noun)
	case k.table.isFull(tx.counts):
		return nil, api.Errorf(api.TooMany, "There are %d %ss, which is the limit", k.table.limit, k.texts.noun).
			WithHint("delete unused ones: %s delete NAME", k.texts.command)
	}
	if err := k.checkFreeName(tx, o); err != nil {
		return nil, err
	}
	return nil, k.put(tx, &row, "created", nil)
}

func (k *ObjectKind[T]) checkFreeName(tx *transaction, o *Object) error {
	if err := k.checkName(o.Name); err != nil {
		return api.Errorf(api.NameInvalid, "%v", err).WithHint("choose another name for the %s", k.texts.noun)
	}
	if _, taken := k.table.get(tx.Txn, primary, o.key()); taken {
		return api.Errorf(api.Conflict, "The %s already exists", k.texts.noun).WithCode(400)
	}
	return nil
}

func (k *ObjectKind[T]) applyUpdate(tx *transaction, b *ObjectUpdate[T]) (any, error) {
	row := b.Row
	old, ok := k.table.get(tx.Txn, primary, k.Object(&row).key())
	switch {
	case !ok:
		return nil, k.ErrNotFound()
	case k.Hash(old) != b.Expect:
		return nil, refuse(api.PreconditionFail)
	}
	return nil, k.put(tx, &row, "updated", nil)
}

func (k *ObjectKind[T]) applyRename(tx *transaction, b *ObjectRename) (any, error) {
	old, err := k.unused(tx, b.Project, b.Name, "rename")
	if err != nil {
		return nil, err
	}
	row := *old
	k.Object(&row).Name = b.NewName
	if err := k.checkFreeName(tx, k.Object(&row)); err != nil {
		return nil, err
	}
	k.table.drop(tx, old)
	if err := k.put(tx, &row, "renamed", map[string]any{"old_name": b.Name}); err != nil {
		return nil, api.Errorf(api.InUse, "Cannot rename %s", k.texts.inUse).WithHint("under the new name: %s", api.AsError(err).Message)
	}
	return nil, nil
}

func (k *ObjectKind[T]) applyDelete(tx *transaction, b *ObjectDelete) (any, error) {
	row, err := k.unused(tx, b.Project, b.Name, "delete")
	if err != nil {
		return nil, err
	}
	k.table.drop(tx, row)
	tx.add(Event{Action: k.Name + "-deleted", Source: k.URL(row), Project: b.Project})
	return nil, nil
}

// unused returns an object that nothing else refers to. verb names the operation, for the error message.
func (k *ObjectKind[T]) unused(tx *transaction, project, name, verb string) (*T, error) {
	row, err := k.Find(tx.view(), project, name)
	if err == nil && len(k.users(&tx.readTx, project)[name]) > 0 {
		return nil, api.Errorf(api.InUse, "Cannot %s %s", verb, k.texts.inUse).
			WithHint("%s show %s lists its users", k.texts.command, name)
	}
	return row, err
}

// put stores and validates a row, and emits its event.
func (k *ObjectKind[T]) put(tx *transaction, row *T, action string, context map[string]any) error {
	o := k.Object(row)
	data, err := json.Marshal(row)
	must(err)
	if len(data) > k.maxRow {
		return api.Errorf(api.TooLarge, "The %s has %d bytes, the limit is %d", k.texts.noun, len(data), k.maxRow).WithHint("split it")
	}
	for _, key := range slices.Sorted(maps.Keys(o.Config)) {
		if !strings.HasPrefix(key, "user.") {
			return api.Errorf(api.ConfigInvalid, "Invalid config option %.80q", key).WithHint("custom keys must start with user.")
		}
	}
	if err := checkEntityConfig(o.Description, o.Config); err != nil {
		return err
	}
	k.table.put(tx, row)
	tx.add(Event{Action: k.Name + "-" + action, Source: k.URL(row), Project: o.Project, Context: context})
	return k.check(&tx.readTx, row)
}

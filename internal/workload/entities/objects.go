package entities

import (
	"context"
	"slices"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Objects is the service for a state.ObjectKind with the row T, the API object O and its writable part P. The commands
// validate everything, so it only converts and proposes.
type Objects[T, O, P any] struct {
	Kind *state.ObjectKind[T]
	// Show returns the API object of a row, and Part its writable part. The result shares no memory with the row.
	Show func(row *T, usedBy []string) O
	Part func(O) P
	// row returns the row for a request.
	row func(project, name string, put P) T
	// warn, if not nil, adds the warnings about a successful update to ctx.
	warn func(ctx context.Context, view *raftstore.View, old, next *T)
}

// Env returns the argument for the methods of Objects, which cannot be methods of Service because they are generic.
func (s *Service) Env() controller.Env { return s.env }

// List returns the rows that a project sees, or those of all projects.
func (o *Objects[T, O, P]) List(view *raftstore.View, project string, all bool) []*T {
	if all {
		return o.Kind.List(view.View, "")
	}
	rows := o.Kind.List(view.View, view.Owner(project, o.Kind.ProjectFeature))
	return slices.DeleteFunc(rows, func(row *T) bool { return !o.Kind.Shows(view.View, project, row) })
}

// Find returns a row that a project sees. It fails with api.NotFound.
func (o *Objects[T, O, P]) Find(view *raftstore.View, project, name string) (*T, error) {
	row, err := o.Kind.Find(view.View, view.Owner(project, o.Kind.ProjectFeature), name)
	if err == nil && !o.Kind.Shows(view.View, project, row) {
		return nil, o.Kind.ErrNotFound()
	}
	return row, err
}

// Create creates an object. It belongs to project, or to the default project if project has none of its own.
func (o *Objects[T, O, P]) Create(ctx context.Context, env controller.Env, project, name string, put P, by *api.EventRequestor) error {
	owner, err := o.owner(ctx, env, project)
	if err != nil {
		return err
	}
	return env.Propose(ctx, o.Kind.Command("create"), state.ObjectCreate[T]{Row: o.row(owner, name, put)}, by)
}

// Update changes an object. If another request changes it first, change is called again.
func (o *Objects[T, O, P]) Update(ctx context.Context, env controller.Env, project, name string, change func(O) (P, error),
	by *api.EventRequestor,
) error {
	return controller.Repeat(func() error {
		view, err := env.Store.Read(ctx)
		if err != nil {
			return err
		}
		old, err := o.Find(view, project, name)
		if err != nil {
			return err
		}
		put, err := change(o.Show(old, nil))
		if err != nil {
			return err
		}
		next := o.row(o.Kind.Object(old).Project, name, put)
		err = env.Propose(ctx, o.Kind.Command("update"), state.ObjectUpdate[T]{Row: next, Expect: o.Kind.Hash(old)}, by)
		if err == nil && o.warn != nil {
			o.warn(ctx, view, old, &next)
		}
		return controller.MarkStale(err)
	})
}

// Rename renames an object that nothing refers to.
func (o *Objects[T, O, P]) Rename(ctx context.Context, env controller.Env, project, name, newName string, by *api.EventRequestor) error {
	owner, err := o.owner(ctx, env, project)
	if err != nil {
		return err
	}
	return env.Propose(ctx, o.Kind.Command("rename"), state.ObjectRename{Project: owner, Name: name, NewName: newName}, by)
}

// Delete deletes an object that nothing refers to.
func (o *Objects[T, O, P]) Delete(ctx context.Context, env controller.Env, project, name string, by *api.EventRequestor) error {
	owner, err := o.owner(ctx, env, project)
	if err != nil {
		return err
	}
	return env.Propose(ctx, o.Kind.Command("delete"), state.ObjectDelete{Project: owner, Name: name}, by)
}

func (o *Objects[T, O, P]) owner(ctx context.Context, env controller.Env, project string) (string, error) {
	view, err := env.Store.Read(ctx)
	if err != nil {
		return "", err
	}
	return view.Owner(project, o.Kind.ProjectFeature), nil
}

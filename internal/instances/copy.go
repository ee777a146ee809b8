package instances

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// A CopySource is the instance of which a copy is made.
type CopySource struct {
	ID string
	// Inconsistent lets it change its files while they are copied.
	Inconsistent bool
}

// DraftCopy works out the row of an instance on this member that is a copy of another one. What the request does not say
// comes from that one. It changes nothing.
func (s *Service) DraftCopy(ctx context.Context, view *raftstore.View, from *state.Instance, project string, post api.InstancesPost) (*state.Instance, error) {
	config := map[string]string{}
	maps.Copy(config, from.Config)
	maps.Copy(config, post.Config)
	maps.DeleteFunc(config, func(key, _ string) bool { return strings.HasPrefix(key, "volatile.") })
	all := devices(from.Devices)
	maps.Copy(all, post.Devices)
	post.Config, post.Devices, post.Architecture = config, all, from.Architecture
	if post.Profiles == nil {
		post.Profiles = from.Profiles
	}
	post.Source = api.InstanceSource{Type: "none"}
	i, err := s.Draft(ctx, view, project, post, nil, func(string) {})
	if err != nil {
		return nil, err
	}
	i.Image = from.Image
	i.Config["volatile.apply_template"] = "copy"
	if base := from.Config["volatile.base_image"]; base != "" {
		i.Config["volatile.base_image"] = base
	}
	return i, nil
}

// Copy makes an instance on this member of its draft, with the files of another one, which any member may have. It makes
// the same promises as Create. progress is told how much of the files has arrived.
func (s *Service) Copy(ctx context.Context, from CopySource, i *state.Instance, start bool, by *api.EventRequestor, progress func(string)) error {
	end, err := s.begin(i.ID, "create")
	if err != nil {
		return err
	}
	err = s.copy(ctx, from, i, by, progress)
	end()
	if err != nil || !start {
		return err
	}
	return s.Start(ctx, i.ID, by)
}

func (s *Service) copy(ctx context.Context, from CopySource, i *state.Instance, by *api.EventRequestor, progress func(string)) error {
	fill, end, err := s.filesOf(ctx, from, progress)
	if err != nil {
		return err
	}
	defer end()
	return s.makeWith(ctx, i, by, func() error {
		if err := s.reach(PointNoted); err != nil {
			return err
		}
		return fill(i)
	})
}

// Refresh gives a stopped instance of this member the files that another instance has now. When it fails, or is cut off, the
// instance has the files that it had, or all of the new ones.
func (s *Service) Refresh(ctx context.Context, from CopySource, id string, by *api.EventRequestor, progress func(string)) error {
	stop, err := s.begin(id, "refresh")
	if err != nil {
		return err
	}
	defer stop()
	view, i, err := s.find(ctx, id)
	if err != nil {
		return err
	}
	source, ok := view.Instance(from.ID)
	if !ok {
		return api.Errorf(api.NotFound, "Instance not found")
	}
	config := map[string]string{"volatile.base_image": source.Config["volatile.base_image"], "volatile.apply_template": "copy"}
	for key, value := range source.Config {
		if strings.HasPrefix(key, "image.") {
			config[key] = value
		}
	}
	fill, end, err := s.filesOf(ctx, from, progress)
	if err != nil {
		return err
	}
	defer end()
	return s.replaceRoot(ctx, i, source.Image, config, by, fill)
}

// filesOf returns a function that gives a new root file system the files of an instance, which no other action may change
// until end is called.
func (s *Service) filesOf(ctx context.Context, from CopySource, progress func(string)) (fill func(i *state.Instance) error, end func(), err error) {
	view, source, err := s.find(ctx, from.ID)
	if err != nil {
		return nil, nil, err
	}
	fetch, end := func(i *state.Instance) error { return s.fetch(ctx, view, source, i, from.Inconsistent, progress) }, func() {}
	if source.MemberID == s.cfg.Store.ID() {
		l, err := s.lend(source.ID)
		if err != nil {
			return nil, nil, err
		}
		fetch, end = func(i *state.Instance) error { return s.copyHere(ctx, view, l, source, i, from.Inconsistent, progress) }, l.end
	}
	return func(i *state.Instance) error {
		if err := fetch(i); err != nil {
			return fmt.Errorf("copy the files of %s: %w", source.Name, err)
		}
		return s.reach(PointFilled)
	}, end, nil
}

// copyHere copies the files of another instance of this member, which is free afterwards.
func (s *Service) copyHere(ctx context.Context, view *raftstore.View, l *loan, source, i *state.Instance, inconsistent bool, progress func(string)) error {
	defer l.end()
	_, there, files, err := s.root(view, source)
	if err != nil {
		return err
	}
	_, here, root, err := s.root(view, i)
	if err != nil {
		return err
	}
	still, err := l.settle(ctx, source, there, inconsistent)
	if err != nil {
		return err
	}
	if still && there.Name == here.Name {
		return s.cfg.Roots.CopyRoot(ctx, here, files, root)
	}
	return s.pass(ctx, there, files, here, root, l.end, arriving(source.Name, progress))
}

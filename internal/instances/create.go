package instances

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/instances/idmap"
	"incusd/internal/instances/spec"
	"incusd/internal/instances/validate"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/storage"
)

// Create makes an instance on this member of its draft and, if asked for, starts it. When it fails, nothing is left of the
// instance, except one that was made and could not be started: that one stays. progress is told what is done, in words
// for people.
func (s *Service) Create(ctx context.Context, i *state.Instance, start bool, by *api.EventRequestor, progress func(string)) error {
	end, err := s.begin(i.ID, "create")
	if err != nil {
		return err
	}
	err = s.make(ctx, i, by, progress)
	end()
	if err != nil || !start {
		return err
	}
	return s.Start(ctx, i.ID, by)
}

// Draft works out the row of a new instance on this member, and refuses an impossible one. It changes nothing,
// but it may have to download the image: then progress is told how far that is.
func (s *Service) Draft(ctx context.Context, view *raftstore.View, project string, post api.InstancesPost, by *api.EventRequestor, progress func(string)) (*state.Instance, error) {
	switch post.Type {
	case "", api.InstanceContainer:
	case "virtual-machine":
		return nil, api.Errorf(api.NotImplemented, "Instance type %q is not supported on this server: it runs containers only", post.Type)
	default:
		return nil, api.Errorf(api.BadRequest, "Invalid instance type %q", post.Type).WithHint("the type is container, or left out")
	}
	i := &state.Instance{
		ID: uuid.NewString(), Project: project, Name: post.Name, MemberID: s.cfg.Store.ID(), Description: post.Description,
		Architecture: post.Architecture, Ephemeral: post.Ephemeral, Profiles: post.Profiles, Config: set(post.Config), Devices: rows(post.Devices),
	}
	if i.Name == "" {
		i.Name = NewName(view, project)
	} else if err := validate.Name(view.View, project, i.Name); err != nil {
		return nil, err
	}
	var image *state.Image
	switch post.Source.Type {
	case "none":
	case "image":
		var err error
		if image, err = s.cfg.Images.ResolveWith(ctx, view, project, post.Source, by, progress); err != nil {
			return nil, err
		}
		i.Image = image.Fingerprint
		for key, value := range image.Properties {
			i.Config["image."+key] = value
		}
	case "migration":
		return nil, api.Errorf(api.NotImplemented, "Instances cannot come from another server or cluster yet").
			WithHint("make the instance anew here, and bring its files: incus file push -r")
	default:
		return nil, api.Errorf(api.BadRequest, "Unknown source type %s", post.Source.Type).WithHint("instances are made from an image, or empty (none)")
	}
	if i.Profiles == nil {
		i.Profiles = []string{api.DefaultProfile}
		if image != nil {
			i.Profiles = view.ImageProfiles(image, project)
		}
	}
	if i.Architecture == "" {
		i.Architecture = s.cfg.Architecture
		if image != nil {
			i.Architecture = image.Architecture
		}
	}
	if name, ok := api.Architecture(i.Architecture); ok {
		i.Architecture = name
	}
	if !slices.Contains(api.RunnableArchitectures(s.cfg.Architecture), i.Architecture) {
		return nil, api.Errorf(api.BadRequest, "Requested architecture isn't supported by this host").
			WithHint("this machine is %s, the instance would be %s", s.cfg.Architecture, i.Architecture)
	}
	if err := validate.Profiles(view.View, project, i.Profiles); err != nil {
		return nil, err
	}
	if err := addType(view, i, post.InstanceType); err != nil {
		return nil, err
	}
	validate.DropUnsafeVolatile(view.View, i)
	err := validate.Config(view.View, &state.Instance{Project: project}, i)
	if err == nil {
		_, _, _, err = s.root(view, i)
	}
	if err == nil {
		err = view.PermitInstance(nil, i)
	}
	if err != nil {
		return nil, fmt.Errorf("Failed creating instance record: %w", err) //nolint // text of the protocol
	}
	addVolatile(i)
	if err := idmap.Assign(view.View, i); err != nil {
		return nil, fmt.Errorf("Failed creating instance record: %w", err) //nolint // text of the protocol
	}
	_, err = spec.AssignNICs(view.View, i)
	return i, err
}

// make makes an instance of its row, or leaves nothing of it.
func (s *Service) make(ctx context.Context, i *state.Instance, by *api.EventRequestor, progress func(string)) error {
	return s.makeWith(ctx, i, by, func() error { return s.fill(ctx, i, progress) })
}

// makeWith is make with another way to make the files.
func (s *Service) makeWith(ctx context.Context, i *state.Instance, by *api.EventRequestor, fill func() error) error {
	if err := s.propose(ctx, state.KindInstanceCreate, state.InstanceCreate{Instance: *i}, by); err != nil {
		return fmt.Errorf("Failed creating instance record: %w", err) //nolint // text of the protocol
	}
	err := fill()
	if err == nil {
		err = s.propose(ctx, state.KindInstanceSettle, state.InstanceSettle{ID: i.ID, Generation: i.Generation}, nil)
	}
	if err == nil {
		return s.reach(PointSettled)
	}
	if left := s.abandon(context.WithoutCancel(ctx), i); left != nil {
		s.Look()
		return errors.Join(err, left)
	}
	return err
}

func (s *Service) fill(ctx context.Context, i *state.Instance, progress func(string)) error {
	if err := s.reach(PointNoted); err != nil {
		return err
	}
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return err
	}
	_, pool, root, err := s.root(view, i)
	if err != nil {
		return err
	}
	var unpack func(context.Context, string) error
	if i.Image != "" {
		unpack = func(ctx context.Context, into string) error { return s.cfg.Images.Unpack(ctx, i.Image, into, progress) }
	}
	if err := s.cfg.Roots.CreateRoot(ctx, pool, root, unpack); err != nil {
		return err
	}
	return s.reach(PointFilled)
}

// abandon removes an instance that was not finished. What cannot be removed now, Run removes later.
func (s *Service) abandon(ctx context.Context, i *state.Instance) error {
	ctx, cancel := context.WithTimeout(ctx, removeTime)
	defer cancel()
	if err := s.propose(ctx, state.KindInstanceDelete, state.InstanceDelete{ID: i.ID, Generation: i.Generation}, nil); err != nil && !errors.Is(err, api.NotFound) {
		return err
	}
	return s.clear(ctx, i)
}

// root returns the pool and the volume that have the files of an instance, and the name of the device that says so.
func (s *Service) root(view *raftstore.View, i *state.Instance) (device string, pool storage.Pool, root storage.Root, err error) {
	_, all := view.Expand(i)
	if name, disk := state.RootDisk(all); disk != nil {
		pool, err := s.cfg.Pool(disk["pool"])
		return name, pool, storage.Root{ID: i.Root(), Image: i.Image, Size: disk["size"], EnforceSize: view.LimitsDisk(i.Project, disk["pool"])}, err
	}
	return "", pool, root, api.Errorf(api.BadRequest, "Failed getting root disk: No root device could be found").
		WithHint("no profile of the instance has a root disk: add one to the profile default, or use --storage POOL")
}

// set returns a configuration without the keys whose value is empty; never nil.
func set(config map[string]string) map[string]string {
	out := map[string]string{}
	for key, value := range config {
		if value != "" {
			out[key] = value
		}
	}
	return out
}

func rows(all map[string]api.ConfigMap) map[string]map[string]string {
	out := map[string]map[string]string{}
	for name, device := range all {
		out[name] = set(device)
	}
	return out
}

func devices(all map[string]map[string]string) map[string]api.ConfigMap {
	out := map[string]api.ConfigMap{}
	for name, device := range all {
		out[name] = maps.Clone(device)
	}
	return out
}

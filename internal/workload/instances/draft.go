package instances

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/config/support"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/instances/idmap"
	"incusd/internal/workload/instances/spec"
	"incusd/internal/workload/instances/validate"
)

// draft returns the validated row of a new instance on this member. It changes nothing, but may have to download the
// image, and then reports to progress.
func (h *host) draft(ctx context.Context, view *raftstore.View, project string, post api.InstancesPost, by *api.EventRequestor, progress func(string)) (*state.Instance, error) {
	return h.draftFor(ctx, view, project, post, by, view.Tenant(by), progress)
}

// draftFor is draft with the tenant that stands for by.
func (h *host) draftFor(ctx context.Context, view *raftstore.View, project string, post api.InstancesPost, by *api.EventRequestor,
	tenant *state.Tenant, progress func(string)) (*state.Instance, error) {
	switch post.Type {
	case "", api.InstanceContainer:
	case "virtual-machine":
		return nil, api.Errorf(api.NotImplemented, "Instance type %q is not supported on this server: it runs containers only", post.Type)
	default:
		return nil, api.Errorf(api.BadRequest, "Invalid instance type %q", post.Type).WithHint("use the type container, or omit it")
	}
	i := &state.Instance{
		ID: uuid.NewString(), Project: project, Name: post.Name, MemberID: h.cfg.Store.ID(), Description: post.Description,
		Architecture: post.Architecture, Ephemeral: post.Ephemeral, Profiles: post.Profiles, Config: state.WithoutEmpty(post.Config), Devices: storedDevices(post.Devices),
	}
	if err := validate.Name(view.View, project, i.Name); err != nil {
		return nil, err
	}
	var image *state.Image
	switch post.Source.Type {
	case "none":
	case "image":
		var err error
		if image, err = h.cfg.Images.ResolveWith(ctx, view, project, post.Source, by, progress); err != nil {
			if post.Source.Server == "" && errors.Is(err, api.NotFound) {
				err = fmt.Errorf("Image not provided for instance creation: %w", err) //nolint // text of the protocol
			}
			return nil, err
		}
		i.Image = image.Fingerprint
		for key, value := range image.Properties {
			i.Config["image."+key] = value
		}
	default:
		return nil, api.Errorf(api.BadRequest, "Unknown source type %s", post.Source.Type).WithHint("instances are created from an image, or empty (none)")
	}
	if i.Profiles == nil {
		i.Profiles = []string{api.DefaultProfile}
		if image != nil {
			i.Profiles = view.ImageProfiles(image, project)
		}
	}
	if image != nil {
		i.Architecture = image.Architecture
	} else if i.Architecture == "" {
		i.Architecture = h.cfg.Architecture
	}
	if name, ok := api.Architecture(i.Architecture); ok {
		i.Architecture = name
	}
	if !slices.Contains(api.RunnableArchitectures(h.cfg.Architecture), i.Architecture) {
		return nil, api.Errorf(api.BadRequest, "Requested architecture isn't supported by this host").
			WithHint("the host is %s, and the instance is %s", h.cfg.Architecture, i.Architecture)
	}
	if requested, _ := api.Architecture(post.Architecture); post.Architecture != "" && requested != i.Architecture {
		support.Warn(ctx, []string{`"architecture" has no effect: an instance has the architecture of its image`})
	}
	if err := validate.Profiles(view.View, project, i.Profiles); err != nil {
		return nil, err
	}
	if err := ApplyInstanceType(view.View, i, post.InstanceType); err != nil {
		return nil, err
	}
	validate.DropUnsafeVolatile(view.View, i, by)
	if err := tenant.PermitNames(nil, i); err != nil {
		return nil, err
	}
	err := validate.Config(view.View, &state.Instance{Project: project}, i)
	if err == nil {
		_, err = h.rootVolume(view.View, i)
	}
	if err == nil {
		err = cmp.Or(view.PermitInstance(nil, i), tenant.PermitSettings(nil, i))
	}
	if err != nil {
		return nil, fmt.Errorf("Failed creating instance record: %w", err) //nolint // text of the protocol
	}
	initVolatile(i)
	if err := idmap.Assign(view.View, i); err != nil {
		return nil, fmt.Errorf("Failed creating instance record: %w", err) //nolint // text of the protocol
	}
	_, err = spec.AssignNICs(view.View, i)
	return i, err
}

// draftCopy is draft for a copy, which inherits from its source whatever the request leaves out.
func (h *host) draftCopy(ctx context.Context, view *raftstore.View, source *state.Instance, project string, post api.InstancesPost, by *api.EventRequestor) (*state.Instance, error) {
	config := map[string]string{}
	maps.Copy(config, source.Config)
	maps.Copy(config, post.Config)
	maps.DeleteFunc(config, func(key, _ string) bool { return state.IsVolatile(key) })
	devices := state.APIDevices(source.Devices)
	maps.Copy(devices, post.Devices)
	post.Config, post.Devices, post.Architecture = config, devices, source.Architecture
	if post.Profiles == nil {
		post.Profiles = source.Profiles
	}
	post.Source = api.InstanceSource{Type: "none"}
	i, err := h.draft(ctx, view, project, post, by, func(string) {})
	if err != nil {
		return nil, err
	}
	if !source.IsApplication() {
		support.Warn(ctx, schema.SystemNICWarnings(nil, devices))
	}
	i.Image = source.Image
	i.Config["volatile.apply_template"] = "copy"
	if base := source.Config["volatile.base_image"]; base != "" {
		i.Config["volatile.base_image"] = base
	}
	return i, nil
}

// identityKeys have the UUIDs that identify an instance to its guest.
var identityKeys = []string{"volatile.uuid", "volatile.uuid.generation", state.CloudInitIDKey}

// draftNew is draft for an instance that is no copy, and so gets the identity that the request names.
func (h *host) draftNew(ctx context.Context, view *raftstore.View, project string, post api.InstancesPost, by *api.EventRequestor, progress func(string)) (*state.Instance, error) {
	i, err := h.draft(ctx, view, project, post, by, progress)
	if err != nil {
		return nil, err
	}
	for _, key := range identityKeys {
		i.Config[key] = cmp.Or(post.Config[key], i.Config[key])
	}
	return i, nil
}

// missingIdentity returns new values for the identifying keys that a user has unset.
func missingIdentity(i *state.Instance) map[string]string {
	missing := map[string]string{}
	for _, key := range identityKeys {
		if i.Config[key] == "" {
			missing[key] = uuid.NewString()
		}
	}
	return missing
}

// initVolatile sets the volatile keys of a new instance.
func initVolatile(i *state.Instance) {
	id := uuid.NewString()
	i.Config["volatile.uuid"], i.Config["volatile.uuid.generation"] = id, id
	i.Config[state.CloudInitIDKey] = uuid.NewString()
	i.Config["volatile.apply_template"] = "create"
	maps.DeleteFunc(i.Config, func(key, _ string) bool { return idmap.IsKey(key) }) // a client may have copied them
	i.Config["volatile.last_state.idmap"] = "[]"                                    // files are not shifted on disk
	if i.Image != "" {
		i.Config["volatile.base_image"] = i.Image
	}
}

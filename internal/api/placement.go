package api

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/images"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/placement"
)

// launchOf describes the instance that a request would create, without validating it. source is nil except for a copy.
func launchOf(view *raftstore.View, project string, post api.InstancesPost, source *state.Instance) placement.Launch {
	i := &state.Instance{
		Project: project, Name: post.Name, Architecture: post.Architecture, Profiles: []string{api.DefaultProfile},
		Config: map[string]string{}, Devices: map[string]map[string]string{}, Running: post.Start,
	}
	l := placement.Launch{Instance: i, Source: source}
	if source != nil {
		i.Architecture, i.Profiles = source.Architecture, source.Profiles
		maps.Copy(i.Config, state.WithoutVolatile(source.Config))
		maps.Copy(i.Devices, source.Devices)
	} else if post.Source.Type == "image" && post.Source.Server == "" {
		if image, err := images.FindSource(view, project, post.Source); err == nil {
			i.Architecture, i.Profiles, l.Size = image.Architecture, view.ImageProfiles(image, project), image.Size
			for key, value := range image.Properties {
				i.Config["image."+key] = value
			}
		}
	}
	if post.Profiles != nil {
		i.Profiles = post.Profiles
	}
	maps.Copy(i.Config, post.Config)
	for name, device := range post.Devices {
		if slices.ContainsFunc(post.NewVolumes, func(v api.NewVolume) bool { return instances.MountsNewVolume(device, v) }) {
			device = collect.Merge(device, map[string]string{"required": "false"}) // no member has the volume yet
		}
		i.Devices[name] = device
	}
	_ = instances.ApplyInstanceType(view.View, i, post.InstanceType) // the chosen member refuses an invalid one
	// The type of the container is not known yet, and that of an application allows more NIC options.
	i.Config[api.ApplicationKey] = "true"
	return l
}

// placeLaunch returns the member for a new instance, or nil if that is this member. If the instance needs a name for its
// reservation, placeLaunch adds one to the launch and to the request's body.
func (s *Server) placeLaunch(c *call, view *raftstore.View, l placement.Launch) (*state.Member, error) {
	return s.place(c, view, func(target string) (*state.Member, error) {
		if config, _ := view.Expand(l.Instance); l.Instance.Name == "" && config[state.PlacementGroupKey] != "" {
			l.Instance.Name = instances.RandomName(view.View, l.Instance.Project)
			if err := setBodyName(c, l.Instance.Name); err != nil {
				return nil, err
			}
		}
		l.Target = target
		return s.cfg.Placement.ForLaunch(c.Context(), view, l)
	})
}

func setBodyName(c *call, name string) error {
	post, err := decode[api.InstancesPost](c)
	if err != nil {
		return err
	}
	post.Name = name
	data, err := json.Marshal(post)
	c.setBody(data)
	return err
}

// releasing releases the reservation of a launch when its task ends, or at once if it has none.
func (s *Server) releasing(c *call, l placement.Launch, task operations.Task) operations.Task {
	if task == nil {
		s.cfg.Placement.Release(c.Context(), l.Instance)
		return nil
	}
	return func(ctx context.Context, progress operations.Progress) error {
		defer s.cfg.Placement.Release(ctx, l.Instance)
		return task(ctx, progress)
	}
}

func (s *Server) capacityGet(c *call, _ peer.None) (placement.Capacity, error) {
	return s.cfg.Placement.Capacity(c.Context()), nil
}

func (s *Server) obstaclePost(_ *call, all []*state.Instance) (string, error) {
	return s.cfg.Placement.Obstacle(all), nil
}

func (s *Server) reservePost(c *call, req placement.Request) (member string, err error) {
	m, err := s.cfg.Placement.Reserve(c.Context(), req)
	if err != nil {
		return "", err
	}
	return m.ID, nil
}

func (s *Server) releasePost(_ *call, req placement.Request) (peer.None, error) {
	s.cfg.Placement.Forget(req.Project, req.Name)
	return peer.None{}, nil
}

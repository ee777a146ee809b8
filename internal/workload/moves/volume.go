package moves

import (
	"cmp"
	"context"
	"maps"

	"incusd/api"
	"incusd/internal/host/storage"
	"incusd/internal/server/operations"
	"incusd/internal/state"
)

// A VolumeRequest says where a custom volume goes. Empty fields keep their value. Member is an ID.
type VolumeRequest struct{ Member, Pool, Project, Name string }

// PrepareVolume validates the move of a custom volume of this member, and returns the task that carries it out.
func (s *Service) PrepareVolume(view *state.View, e *state.Entity, req VolumeRequest, by *api.EventRequestor) (operations.Task, error) {
	to := state.VolumePlace{Pool: cmp.Or(req.Pool, e.Pool), Project: cmp.Or(req.Project, e.Project), Name: cmp.Or(req.Name, e.Name)}
	begin := state.MoveBegin{Subject: e.ID, Target: cmp.Or(req.Member, e.Home()), Volume: &state.VolumeChange{To: to, Config: e.Config}}
	if begin.Target == e.Home() && to.Pool == e.Pool && to.Project == e.Project {
		return nil, api.Errorf(api.BadRequest, "The storage volume is in that pool and project, and on that member, already").
			WithHint("to change only its name: incus storage volume rename %s %s NEW-NAME", e.Pool, e.Name)
	}
	if err := CheckOnline(view, begin.Target); err != nil {
		return nil, err
	}
	if pool, ok := view.Pool(to.Pool); ok && to.Pool != e.Pool {
		config, err := storage.ValidateVolume(pool.Type, e.Type, nil, configIn(pool, e))
		if err != nil {
			return nil, err
		}
		begin.Volume.Config = config
	}
	if _, _, err := view.TryMove(begin); err != nil {
		return nil, err
	}
	return func(ctx context.Context, progress operations.Progress) error {
		defer s.AwaitCleanup(ctx, e.ID)
		report := progress.Under(operations.TransferProgress)
		return s.Move(ctx, Request{Begin: begin, By: by, Progress: report, Stop: func(context.Context) error {
			if now, ok := s.cfg.Store.Local().Entity(e.ID); !ok || now.Revision != e.Revision {
				return api.Errorf(api.Conflict, "The storage volume was changed meanwhile").WithHint("repeat the move")
			}
			return nil
		}})
	}, nil
}

// configIn returns the configuration of a volume in another pool: that pool's defaults, and the keys that its driver knows.
func configIn(pool, volume *state.Entity) map[string]string {
	config := state.WithoutEmpty(storage.VolumeDefaults(pool.Type, volume.Type, pool.Config))
	maps.Copy(config, storage.PortableConfig(pool.Type, volume.Type, volume.Config))
	return config
}

// CheckOnline rejects a target that the leader considers offline.
func CheckOnline(view *state.View, member string) error {
	if m, ok := view.Member(member); ok && m.Offline {
		return api.Errorf(api.MemberOffline, "Target cluster member is offline").WithCode(400).WithHint("see incus cluster list")
	}
	return nil
}

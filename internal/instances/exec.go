package instances

import (
	"context"
	"maps"

	"incusd/api"
	"incusd/internal/instances/spec"
	"incusd/internal/raftstore"
	"incusd/internal/runtime"
	"incusd/internal/state"
)

// Command works out how a command is to run in an instance of this member. It fails if the instance does not run.
func (s *Service) Command(view *raftstore.View, i *state.Instance, post api.InstanceExecPost) (runtime.Command, error) {
	var none runtime.Command
	if len(post.Command) == 0 || post.Command[0] == "" {
		return none, api.Errorf(api.BadRequest, "Command is empty")
	}
	if err := s.runs(i); err != nil {
		return none, err
	}
	environment := map[string]string{
		"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LANG": "C.UTF-8",
	}
	if post.User == 0 {
		environment["HOME"], environment["USER"] = "/root", "root"
	}
	config, _ := view.Expand(i)
	given := spec.Environment(config)
	maps.Copy(given, post.Environment)
	maps.Copy(environment, given)
	_, hasPath := given["PATH"]
	return runtime.Command{
		Args: post.Command, Environment: environment, ExtendPath: !hasPath, User: post.User, Group: post.Group, Dir: post.Cwd,
		Terminal: post.Interactive && post.WaitForWS, Width: post.Width, Height: post.Height,
	}, nil
}

// Exec starts a command in an instance of this member.
func (s *Service) Exec(ctx context.Context, i *state.Instance, c runtime.Command) (*runtime.Process, error) {
	return s.cfg.Runtime.Exec(ctx, nameOf(i), c)
}

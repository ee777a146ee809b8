package instances

import (
	"errors"
	"io/fs"

	"incusd/api"
	"incusd/internal/runtime"
	"incusd/internal/state"
)

// runs refuses what needs a running container.
func (s *Service) runs(i *state.Instance) error {
	now, err := s.cfg.Runtime.State(nameOf(i))
	switch {
	case err != nil:
		return err
	case now.Status == api.Frozen:
		return api.Errorf(api.BadRequest, "Instance is frozen").WithHint("incus resume %s", i.Name)
	case now.Status != api.Running:
		return api.Errorf(api.BadRequest, "Instance is not running").WithHint("incus start %s", i.Name)
	}
	return nil
}

// Console opens the console of an instance of this member, which must run; see runtime.Console.
func (s *Service) Console(i *state.Instance) (runtime.Terminal, error) {
	if err := s.runs(i); err != nil {
		return nil, err
	}
	return s.cfg.Runtime.Console(nameOf(i))
}

// ConsoleLog returns what an instance of this member has shown on its console since it was started last.
func (s *Service) ConsoleLog(i *state.Instance) ([]byte, error) {
	return s.cfg.Runtime.ConsoleLog(nameOf(i))
}

// ClearConsoleLog forgets what the console has shown.
func (s *Service) ClearConsoleLog(i *state.Instance) error {
	err := s.cfg.Runtime.ClearConsoleLog(nameOf(i))
	if errors.Is(err, fs.ErrNotExist) {
		return api.Errorf(api.NotFound, "The console of the instance has shown nothing")
	}
	return err
}

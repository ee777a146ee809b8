package runtime

import (
	"context"
	"time"
)

// checkValidity is how long CheckSpec reuses a success of Check, which runs a program.
const checkValidity = time.Minute

// CheckSpec returns the error with which Start would refuse a container on this host, whatever its files are. It changes nothing.
func (r *Runtime) CheckSpec(ctx context.Context, s Spec) error {
	if at := r.checked.Load(); at == nil || time.Since(*at) >= checkValidity {
		if err := r.Check(); err != nil {
			return err
		}
		r.checked.Store(new(time.Now()))
	}
	ctx, cancel := context.WithTimeout(ctx, r.lxcTimeout)
	defer cancel()
	if err := s.Modules.load(ctx, "--dry-run"); err != nil {
		return err
	}
	cgroups, err := readHierarchies()
	if err != nil {
		return err
	}
	return s.check(cgroups)
}

// check chooses the CPUs and renders the configuration as a start does, and discards both.
func (s Spec) check(cgroups hierarchies) error {
	if !s.Limits.anyCPU() {
		host, err := readTopology(cgroups)
		if err != nil {
			return err
		}
		cpus, err := host.choose(s.Limits, nil, nil)
		if err != nil {
			return err
		}
		s.Limits.CPUs = listOf(cpus)
	}
	s.Root, s.Environment = "", nil // which variables are valid depends on the files
	if err := s.denyOverlays(hasAppArmor()); err != nil {
		return err
	}
	_, err := s.config("", cgroups, nil)
	return err
}

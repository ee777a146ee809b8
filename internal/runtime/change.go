package runtime

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
)

// A part of a container can come and go while it runs.
type part interface {
	// device is the name of the instance's device that the part is for. The limits have none.
	device() string
	addTo(s *Spec)
	// attach gives the part to a running container. What it leaves when it fails, detach removes.
	attach(ctx context.Context, c *live) error
	// detach takes the part away. One that is not there is no error.
	detach(ctx context.Context, c *live) error
}

// parts are all that can come and go, in the order in which they come.
func (s Spec) parts() []part {
	all := []part{s.Limits}
	if s.Modules != "" {
		all = append(all, s.Modules)
	}
	for _, n := range s.NICs {
		all = append(all, n)
	}
	for _, m := range byPlace(s.Mounts) {
		all = append(all, m)
	}
	return all
}

// withParts returns s with these parts and no others.
func (s Spec) withParts(all []part) Spec {
	s.Limits, s.Modules, s.NICs, s.Mounts = Limits{}, "", nil, nil
	for _, p := range all {
		p.addTo(&s)
	}
	return s
}

// A step adds a part to a container, or removes it. It changes the part if there is one instead of which it comes.
type step struct {
	part    part
	adds    bool
	instead part
}

// back is the step that takes s back.
func (s step) back() step {
	if s.instead != nil {
		return step{part: s.instead, instead: s.part}
	}
	return step{part: s.part, adds: !s.adds}
}

// steps lead from the parts that a container has to those that it should have.
func steps(has, wanted []part) []step {
	missing := func(from []part) func(part) bool {
		return func(p part) bool {
			return !slices.ContainsFunc(from, func(other part) bool { return reflect.DeepEqual(p, other) })
		}
	}
	var all []step
	changes := func(p part) bool { return missing(has)(p) || missing(wanted)(p) }
	again := func(p part) bool { // a mount below one that changes would be hidden by it, or go with it
		return slices.ContainsFunc(slices.Concat(has, wanted), func(above part) bool { return changes(above) && isBelow(p, above) })
	}
	for _, p := range slices.Backward(has) {
		if missing(wanted)(p) || again(p) {
			all = append(all, step{part: p})
		}
	}
	for _, p := range wanted {
		if missing(has)(p) || again(p) {
			all = append(all, step{part: p, adds: true})
		}
	}
	return all
}

// running is what a container runs with. It lies beside the container's configuration, for the next daemon.
type running struct {
	Spec Spec `json:"spec"`
	// MountIDs are those of the mounts that came while the container ran, by their places, or notMounted.
	MountIDs map[string]uint64 `json:"mount_ids,omitempty"`
	// Places are where the start has put mounts in whose places was a symbolic link.
	Places map[string]string `json:"places,omitempty"`
	// Links are the network interfaces, by their devices.
	Links map[string]link `json:"links,omitempty"`
	// Doubt is the device that is being added or removed. If the daemon ends meanwhile, it may be there or not.
	Doubt *string `json:"doubt,omitempty"`
}

// save writes what the container runs with into its folder.
func (now running) save(r *Runtime) error {
	b, err := json.Marshal(now)
	if err != nil {
		return err
	}
	return replace(r.path(now.Spec.Name, "running"), string(b))
}

// readRunning reads what save has written.
func (r *Runtime) readRunning(name string) (now running, err error) {
	b, err := os.ReadFile(r.path(name, "running"))
	if err == nil {
		err = json.Unmarshal(b, &now)
	}
	return now, err
}

// live is a running container that is being changed.
type live struct {
	running
	runtime *Runtime
	init    *process
	plugs   Plugs
}

func (c *live) save() error { return c.running.save(c.runtime) }

// Change gives a running container the limits, network interfaces and mounts that s has. What else differs counts from the next start.
//
// must says which devices have to be as in s, and whether the limits do, whose name is "". If one of those cannot be had,
// the container stays as it was. The others are in missing then, and what the container had for them stays, as it does for
// those that are in missing already.
func (r *Runtime) Change(ctx context.Context, s Spec, must func(device string) bool, missing Missing, plugs Plugs) error {
	defer r.locks.Lock(s.Name)()
	ctx, cancel := context.WithTimeout(ctx, startTime)
	defer cancel()
	init, err := r.init(s.Name)
	if err != nil {
		return err
	}
	if init == nil {
		return errors.New("the container is not running")
	}
	defer init.close()
	c := &live{runtime: r, init: init, plugs: plugs}
	if c.running, err = r.readRunning(s.Name); err != nil {
		return fmt.Errorf("read what the container runs with: %w", err)
	}
	c.Spec.ForceMemory = s.ForceMemory
	if c.MountIDs == nil {
		c.MountIDs = map[string]uint64{}
	}
	if c.Links == nil { // a daemon that ended during the start has not noted them
		c.given(init)
	}
	if err := c.settle(ctx); err != nil {
		return err
	}
	s.Mounts = withDefaultDevices(s.Mounts)
	for {
		failed, err := c.become(ctx, missing.keep(c.Spec.parts(), s.parts()))
		if err == nil || ctx.Err() != nil || must(failed.device()) || missing[failed.device()] != nil {
			return err
		}
		missing[failed.device()] = err
	}
}

// Missing says for devices why a container does not have them as it should.
type Missing map[string]error

// keep returns the parts that are wanted, but those that the container has for devices that it cannot have as wanted.
func (m Missing) keep(has, wanted []part) []part {
	isMissing := func(p part) bool { return m[p.device()] != nil }
	kept := slices.DeleteFunc(has, func(p part) bool { return !isMissing(p) })
	return Spec{}.withParts(append(slices.DeleteFunc(wanted, isMissing), kept...)).parts()
}

// settle removes the device that a previous daemon was about to change, or restores the recorded limits.
func (c *live) settle(ctx context.Context) error {
	for _, p := range c.Spec.parts() {
		if c.Doubt != nil && p.device() == *c.Doubt {
			return c.take(ctx, step{part: p})
		}
	}
	return nil
}

// become gives a container these parts and no others. If that fails with one of them, the container stays as it was.
func (c *live) become(ctx context.Context, wanted []part) (failed part, err error) {
	var done []step
	has := c.Spec.parts()
	var limits []step // the first of all parts
	if has[0] != wanted[0] {
		limits = []step{{part: wanted[0], instead: has[0]}}
	}
	for _, next := range slices.Concat(limits, c.adjustments(has, wanted), steps(has[1:], wanted[1:])) {
		if err := c.take(ctx, next); err != nil {
			return next.part, errors.Join(err, c.undo(ctx, done))
		}
		done = append(done, next)
	}
	return nil, nil
}

// take takes a step, or leaves the container as it was.
func (c *live) take(ctx context.Context, s step) error {
	if limits, ok := s.part.(Limits); ok {
		return c.replaceLimits(ctx, limits)
	}
	if s.instead != nil {
		return c.adjust(ctx, s)
	}
	name := s.part.device()
	others := slices.DeleteFunc(c.Spec.parts(), func(p part) bool { return p.device() == name })
	with, without := c.Spec.withParts(append(slices.Clone(others), s.part)), c.Spec.withParts(others)
	c.Spec, c.Doubt = with, &name
	if err := c.save(); err != nil {
		return err
	}
	do := s.part.detach
	if s.adds {
		do = s.part.attach
	}
	failed := do(ctx, c)
	if failed != nil && s.adds {
		if left := s.part.detach(ctx, c); left != nil {
			return errors.Join(s.explain(failed), left) // it may be there or not
		}
	}
	if s.adds == (failed != nil) {
		c.Spec = without
	}
	c.Doubt = nil
	return errors.Join(s.explain(failed), c.save())
}

// explain says which step has failed, in the words of the protocol.
func (s step) explain(err error) error {
	switch name := s.part.device(); {
	case err == nil:
		return nil
	case name == ModulesPart:
		return err
	case name == "":
		return fmt.Errorf("change the limits: %w", err)
	case s.adds:
		return fmt.Errorf("Failed to add device %q: %w", name, err) //nolint // text of the protocol
	default:
		return fmt.Errorf("Failed to remove device %q: %w", name, err) //nolint // text of the protocol
	}
}

// undo takes steps back, the last one first.
func (c *live) undo(ctx context.Context, done []step) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), startTime)
	defer cancel()
	var all []error
	for _, s := range slices.Backward(done) {
		if err := c.take(ctx, s.back()); err != nil {
			all = append(all, fmt.Errorf("take a change back: %w", err))
		}
	}
	return errors.Join(all...)
}

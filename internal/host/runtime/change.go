package runtime

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"incusd/internal/base/durable"
)

// A part is a resource that can be attached to and detached from a running container.
type part interface {
	// device is the name of the instance's device that the part is for. The limits have none.
	device() string
	addTo(s *Spec)
	// attach adds the part to a running container. If it fails, detach cleans up.
	attach(ctx context.Context, c *live) error
	// detach removes the part. It is idempotent.
	detach(ctx context.Context, c *live) error
}

// parts returns all hot-pluggable parts, in the order in which they are attached.
func (s Spec) parts() []part {
	all := []part{s.Limits}
	if s.Modules != "" {
		all = append(all, s.Modules)
	}
	for _, n := range s.NICs {
		all = append(all, n)
	}
	for _, m := range sortByTarget(s.Mounts) {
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

// A step attaches or detaches a part. If it replaces another part, it changes that in place.
type step struct {
	part    part
	adds    bool
	instead part
}

// inverse returns the step that undoes s.
func (s step) inverse() step {
	if s.instead != nil {
		return step{part: s.instead, instead: s.part}
	}
	return step{part: s.part, adds: !s.adds}
}

// essence returns a part without the settings whose change does not replace it.
func essence(p part) part {
	m, ok := p.(Mount)
	if !ok || m.Memory == nil {
		return p
	}
	m.Memory = new(*m.Memory)
	m.Memory.Public = false
	return m
}

// steps returns the steps from a container's current parts to the desired ones.
func steps(current, desired []part) []step {
	missing := func(from []part) func(part) bool {
		return func(p part) bool {
			return !slices.ContainsFunc(from, func(other part) bool { return reflect.DeepEqual(essence(p), essence(other)) })
		}
	}
	var all []step
	changes := func(p part) bool { return missing(current)(p) || missing(desired)(p) }
	again := func(p part) bool { // a mount below one that changes would be hidden by it, or go with it
		return slices.ContainsFunc(slices.Concat(current, desired), func(above part) bool { return changes(above) && isBelow(p, above) })
	}
	for _, p := range slices.Backward(current) {
		if missing(desired)(p) || again(p) {
			all = append(all, step{part: p})
		}
	}
	for _, p := range desired {
		if missing(current)(p) || again(p) {
			all = append(all, step{part: p, adds: true})
		}
	}
	return all
}

// running is the live configuration of a container. It is stored beside the LXC configuration, for the next daemon.
type running struct {
	Spec Spec `json:"spec"`
	// MountIDs holds the IDs of hot-plugged mounts by target, or notMounted.
	MountIDs map[string]uint64 `json:"mount_ids,omitempty"`
	// Places holds the resolved targets of initial mounts whose paths contained a symbolic link.
	Places map[string]string `json:"places,omitempty"`
	// Links are the network interfaces, by their devices.
	Links map[string]link `json:"links,omitempty"`
	// Doubt is the device that is being attached or detached. After a crash, its state is unknown.
	Doubt *string `json:"doubt,omitempty"`
}

// save writes the live configuration into the container's directory.
func (now running) save(r *Runtime) error {
	b, err := json.Marshal(now)
	if err != nil {
		return err
	}
	return replace(r.path(now.Spec.Name, "running"), string(b))
}

// readRunning reads what save has written.
func (r *Runtime) readRunning(name string) (now running, err error) {
	err = durable.ReadJSON(r.path(name, "running"), &now)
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

// Change applies the limits, network interfaces, mounts and credentials of s to a running container. Other differences
// take effect at the next start.
//
// must selects the mandatory devices; the name of the limits is "". If one of those fails, the whole change is rolled
// back. Other failed devices are added to missing and keep their previous state, as do those that are in missing
// already.
func (r *Runtime) Change(ctx context.Context, s Spec, must func(device string) bool, missing Missing, plugs Plugs) error {
	defer r.locks.Lock(s.Name)()
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	init, err := r.init(s.Name)
	if err != nil {
		return err
	}
	if init == nil {
		return errors.New("the container is not running")
	}
	defer init.Close()
	c := &live{runtime: r, init: init, plugs: plugs}
	if c.running, err = r.readRunning(s.Name); err != nil {
		return fmt.Errorf("read the container's running configuration: %w", err)
	}
	c.Spec.ForceMemory = s.ForceMemory
	if c.MountIDs == nil {
		c.MountIDs = map[string]uint64{}
	}
	if c.Links == nil { // a daemon that exited during the start has not recorded them
		c.recordInitialLinks(init)
	}
	if err := c.recoverChange(ctx); err != nil {
		return err
	}
	s.Mounts = withDefaultDevices(s.Mounts)
	former := c.Spec.parts()
	for {
		failed, err := c.setParts(ctx, missing.keep(c.Spec.parts(), s.parts()))
		if err == nil {
			break
		}
		if ctx.Err() != nil || must(failed.device()) || missing[failed.device()] != nil {
			return err
		}
		missing[failed.device()] = err
	}
	err = c.setCredentials(ctx, s.Credentials)
	if err == nil {
		return nil
	}
	if !must(CredentialsPart) {
		missing[CredentialsPart] = err
		return nil
	}
	_, undone := c.setParts(ctx, former)
	return errors.Join(err, undone)
}

// Missing maps the devices that could not be applied to the reason.
type Missing map[string]error

// keep returns the desired parts, except that missing devices keep their current ones.
func (m Missing) keep(current, desired []part) []part {
	isMissing := func(p part) bool { return m[p.device()] != nil }
	kept := slices.DeleteFunc(current, func(p part) bool { return !isMissing(p) })
	return Spec{}.withParts(append(slices.DeleteFunc(desired, isMissing), kept...)).parts()
}

// recoverChange detaches the device whose change was interrupted, or restores the recorded limits.
func (c *live) recoverChange(ctx context.Context) error {
	for _, p := range c.Spec.parts() {
		if c.Doubt != nil && p.device() == *c.Doubt {
			return c.applyStep(ctx, step{part: p})
		}
	}
	return nil
}

// setParts gives a container exactly these parts. If a step fails, all are rolled back.
func (c *live) setParts(ctx context.Context, desired []part) (failed part, err error) {
	var done []step
	current := c.Spec.parts()
	var limits []step // the first of all parts
	if current[0] != desired[0] {
		limits = []step{{part: desired[0], instead: current[0]}}
	}
	for _, next := range slices.Concat(limits, c.adjustments(current, desired), steps(current[1:], desired[1:])) {
		if err := c.applyStep(ctx, next); err != nil {
			return next.part, errors.Join(err, c.undo(ctx, done))
		}
		done = append(done, next)
	}
	return nil, nil
}

// applyStep performs a step, or leaves the container unchanged.
func (c *live) applyStep(ctx context.Context, s step) error {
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

// explain wraps the error of a step in the protocol's message.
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

// undo rolls steps back, in reverse order.
func (c *live) undo(ctx context.Context, done []step) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), startTimeout)
	defer cancel()
	var all []error
	for _, s := range slices.Backward(done) {
		if err := c.applyStep(ctx, s.inverse()); err != nil {
			all = append(all, fmt.Errorf("roll back a change: %w", err))
		}
	}
	return errors.Join(all...)
}

// MovePaths records that a directory of the host has been renamed, so that Change does not replace the mounts from below it.
func (r *Runtime) MovePaths(from, to string) error {
	move := func(path *string) {
		if rest, isBelow := strings.CutPrefix(*path, from+"/"); isBelow {
			*path = filepath.Join(to, rest)
		}
	}
	names, err := r.Names()
	for _, name := range names {
		unlock := r.locks.Lock(name)
		if now, unreadable := r.readRunning(name); unreadable == nil { // a stopped container has no live configuration
			move(&now.Spec.Root)
			for n := range now.Spec.Mounts {
				move(&now.Spec.Mounts[n].Source)
				move(&now.Spec.Mounts[n].Within)
			}
			err = errors.Join(err, now.save(r))
		}
		unlock()
	}
	return err
}

// RunningSpec returns the Spec that a container was started with, and with the parts that it has now. The result is meaningless
// for a stopped container.
func (r *Runtime) RunningSpec(name string) (Spec, error) {
	now, err := r.readRunning(name)
	return now.Spec, err
}

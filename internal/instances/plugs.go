package instances

import (
	"context"
	"errors"
	"maps"
	"reflect"

	"incusd/internal/instances/spec"
	"incusd/internal/network"
	"incusd/internal/state"
)

// plugs makes the network interfaces that an instance gets while it runs.
type plugs struct {
	nics NICs
	// volatile has the keys of the instance that change with them.
	volatile map[string]string
}

// Plug makes an interface. made is the text of a network.NIC.
func (p plugs) Plug(ctx context.Context, made string) (link string, err error) {
	n, err := spec.DecodeNIC(made)
	if err != nil {
		return "", err
	}
	plugged, err := p.nics.Plug(ctx, n)
	p.volatile["volatile."+n.Device+".host_name"] = plugged.HostName
	return plugged.Link, err
}

// Unplug removes what Plug has made.
func (p plugs) Unplug(ctx context.Context, made string) error {
	n, err := spec.DecodeNIC(made)
	if err != nil {
		return err
	}
	p.volatile["volatile."+n.Device+".host_name"] = ""
	return p.nics.Unplug(ctx, n.Container, n.Device)
}

// Keeps reports whether Adjust can make one interface of the other.
func (p plugs) Keeps(from, to string) bool {
	a, errA := spec.DecodeNIC(from)
	b, errB := spec.DecodeNIC(to)
	a.Settings, b.Settings = network.Settings{}, network.Settings{}
	return errA == nil && errB == nil && reflect.DeepEqual(a, b)
}

// Adjust gives an interface other settings.
func (p plugs) Adjust(ctx context.Context, to string) error {
	n, err := spec.DecodeNIC(to)
	if err != nil {
		return err
	}
	done, err := p.nics.Adjust(ctx, n)
	if err == nil && !done {
		return errors.New("the container must give the interface back first: restart it")
	}
	return err
}

// noteVolatile writes the volatile keys of an instance that have changed with its container.
func (s *Service) noteVolatile(ctx context.Context, i *state.Instance, changed map[string]string) error {
	next := i.Clone()
	setVolatile(next, changed)
	if maps.Equal(next.Config, i.Config) {
		return nil
	}
	return s.propose(ctx, state.KindInstanceUpdate, state.InstanceUpdate{
		ID: i.ID, Generation: i.Generation, Expect: i.Hash(), Description: i.Description, Architecture: i.Architecture, Ephemeral: i.Ephemeral,
		Profiles: i.Profiles, Config: next.Config, Devices: i.Devices,
	}, nil)
}

// setVolatile sets keys; an empty value unsets one.
func setVolatile(i *state.Instance, changed map[string]string) {
	maps.Copy(i.Config, changed)
	i.Config = set(i.Config)
}

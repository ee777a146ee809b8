package spec

import (
	"context"
	"reflect"
	"time"

	"incusd/internal/host/runtime"
)

// hotplugInterval is how often the sources of optional devices are checked.
const hotplugInterval = 500 * time.Millisecond

// HostDevices has the observed device files of the host by path. A missing one is nil.
type HostDevices map[string]*runtime.Node

func statDevice(source string) *runtime.Node {
	if node, err := runtime.StatNode(source); err == nil {
		return &node
	}
	return nil
}

// OptionalDevices observes the sources of the devices that follow the host's hot-plug events.
func OptionalDevices(devices map[string]map[string]string) HostDevices {
	found := HostDevices{}
	for _, device := range devices {
		if isUnixDevice(device) && isOptional(device) {
			found[unixSource(device)] = statDevice(unixSource(device))
		}
	}
	return found
}

// Watch returns a channel that is closed when one of the devices changes before ctx ends. It polls, because a source may
// be a symbolic link in a directory that does not exist yet.
func (d HostDevices) Watch(ctx context.Context) <-chan struct{} {
	if len(d) == 0 {
		return nil
	}
	changed := make(chan struct{})
	go func() {
		for {
			for source, node := range d {
				if !reflect.DeepEqual(node, statDevice(source)) {
					close(changed)
					return
				}
			}
			select {
			case <-time.After(hotplugInterval):
			case <-ctx.Done():
				return
			}
		}
	}()
	return changed
}

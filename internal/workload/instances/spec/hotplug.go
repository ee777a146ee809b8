package spec

import (
	"context"
	"reflect"
	"time"

	"incusd/internal/base/wait"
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
		if isUnixDevice(device) && IsOptional(device) {
			found[unixSource(device)] = statDevice(unixSource(device))
		}
	}
	return found
}

// Watch calls changed when one of the devices first changes, unless ctx ends or stop is called before. It polls, because a
// source may be a symbolic link in a directory that does not exist yet.
func (d HostDevices) Watch(ctx context.Context, changed func()) (stop func()) {
	if len(d) == 0 {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		for {
			for source, node := range d {
				if !reflect.DeepEqual(node, statDevice(source)) {
					changed()
					return
				}
			}
			if !wait.Sleep(ctx, hotplugInterval) {
				return
			}
		}
	}()
	return cancel
}

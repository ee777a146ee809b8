package instances

import (
	"log/slog"
	"maps"
	"net/netip"
	"slices"

	"incusd/internal/host/network"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
	"incusd/internal/workload/acls"
	"incusd/internal/workload/instances/idmap"
	"incusd/internal/workload/instances/spec"
	"incusd/internal/workload/instances/validate"
)

// CheckRunnable returns the error with which this member would refuse to start an instance if it owned the instance and had the
// volumes. The instance need not have a row. See checkRunnable.
func (h *host) CheckRunnable(view *state.View, i *state.Instance) error {
	if err := checkNetworksOn(view, i, h.cfg.Store.ID()); err != nil {
		return err
	}
	next := i.Clone()
	next.MemberID = h.cfg.Store.ID()
	setConfig(next, nil)
	if _, err := spec.AssignNICs(view, next); err != nil {
		return err
	}
	if err := idmap.Assign(view, next); err != nil {
		return err
	}
	return h.checkRunnable(view, next, slog.New(slog.DiscardHandler))
}

// checkRunnable decides whether this member can run a container. Every start begins with it, and whatever promises a start
// asks it, so a new requirement on the host belongs here. i has this member's NIC keys and ID map.
//
// An instance that is to stay stopped needs neither free ports nor the permission to start.
func (h *host) checkRunnable(view *state.View, i *state.Instance, log *slog.Logger) error {
	config, devices := view.Expand(i)
	container, err := checkHostDevices(view, i, h.cfg.NICs.CheckNIC, log)
	if err != nil {
		return err
	}
	if err := h.cfg.ACLs.Check(h.ctx, acls.BridgesOf(view, i.Project, devices)); err != nil {
		return err
	}
	if i.Running {
		if err := spec.CheckStartable(config); err != nil {
			return err
		}
		if err := h.checkPorts(view, i); err != nil {
			return err
		}
	}
	return h.cfg.Runtime.CheckSpec(h.ctx, container)
}

// checkHostDevices rejects an instance with a device that this host lacks. It returns the container's spec without volumes and NICs.
func checkHostDevices(view *state.View, i *state.Instance, checkNIC func(network.NIC) error, log *slog.Logger) (runtime.Spec, error) {
	container, err := spec.Build(view, i, spec.Host{}, errStartValidation)
	if err != nil {
		return container, err
	}
	_, devices := view.Expand(i)
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		if !spec.IsAttachedNIC(devices[name]) {
			continue
		}
		nic, err := spec.NIC(view, i, name, devices[name])
		// A conflict on an overlay is the same on every member, and must not pin a stopped instance.
		if err == nil && (i.Running || !view.HasIncompleteEndpoint(i.ID)) {
			err = validate.NICAtStart(view, i, name, devices[name], log)
		}
		if err == nil {
			err = checkNIC(nic)
		}
		if err != nil {
			return container, errStartValidation(name, err)
		}
	}
	return container, nil
}

// checkPorts fails if a port of a proxy device is taken. Members on loopback addresses share one host, on which the container's
// present owner may still have the ports.
func (h *host) checkPorts(view *state.View, i *state.Instance) error {
	if now, ok := h.cfg.Store.Local().Instance(i.ID); ok && now.MemberID != i.MemberID && ownerAddress(view, now).IsLoopback() {
		return nil
	}
	return h.cfg.Proxies.Check(i.ID, spec.Proxies(view, i), allDevices)
}

// ownerAddress returns the cluster address of an instance's owner. It is invalid for a host name.
func ownerAddress(view *state.View, i *state.Instance) netip.Addr {
	owner, ok := view.Member(i.MemberID)
	if !ok {
		return netip.Addr{}
	}
	address, _ := netip.ParseAddrPort(owner.Address)
	return address.Addr()
}

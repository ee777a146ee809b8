package preseed

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/device"
)

// Auto returns the preseed for --auto and --minimal. It leaves existing resources unchanged.
func Auto(ctx context.Context, a *cli.App, c *client.Client, f *AutoOptions) (*Preseed, error) {
	p := &Preseed{}
	if f.NetworkAddress != "" {
		address := client.CanonicalAddress(f.NetworkAddress)
		if f.NetworkPort != 0 {
			address = net.JoinHostPort(strings.Trim(f.NetworkAddress, "[]"), strconv.Itoa(f.NetworkPort))
		}
		p.Config = api.ConfigMap{"core.https_address": address}
	}
	profile, _, err := c.Profile(ctx, api.DefaultProfile)
	if err != nil {
		return nil, err
	}
	pool, err := autoPool(ctx, a, c, f, p)
	if err != nil {
		return nil, err
	}
	if HasRootDisk(profile) {
		pool = ""
	}
	var nic api.ConfigMap
	if !HasNIC(profile) {
		bridge, err := autoBridge(ctx, c, p)
		if err != nil {
			return nil, err
		}
		if bridge != "" {
			nic = device.FirstNIC(&api.Network{Name: bridge, Managed: true})
		}
	}
	p.AddDevices(pool, nic)
	return p, nil
}

// HasRootDisk reports whether a profile gives its instances a root disk.
func HasRootDisk(p *api.Profile) bool {
	return hasDevice(p, func(d api.ConfigMap) bool { return d["type"] == "disk" && d["path"] == "/" })
}

// HasNIC reports whether a profile gives its instances a NIC.
func HasNIC(p *api.Profile) bool {
	return hasDevice(p, func(d api.ConfigMap) bool { return d["type"] == "nic" })
}

func hasDevice(p *api.Profile, is func(api.ConfigMap) bool) bool {
	for _, device := range p.Devices {
		if is(device) {
			return true
		}
	}
	return false
}

// autoPool adds a pool if there is none. It returns the pool for root disks.
func autoPool(ctx context.Context, a *cli.App, c *client.Client, f *AutoOptions, p *Preseed) (string, error) {
	pools, err := c.StoragePools(ctx)
	if err != nil {
		return "", err
	}
	if len(pools) > 0 {
		if f.StorageBackend != "" {
			return "", errors.New("Storage has already been configured")
		}
		return pools[0].Name, nil
	}
	server, _, err := c.Server(ctx)
	if err != nil {
		return "", err
	}
	driver, config := f.StorageBackend, api.ConfigMap{"source": ""}
	if driver == "" {
		driver = "dir"
		if kind, _ := a.Statfs(a.StateDir()); kind == "btrfs" && supportsDriver(server, "btrfs") {
			driver, config["source"] = "btrfs", a.StateDir()+"/storage-pools/default"
		}
	}
	switch {
	case !slices.Contains([]string{"dir", "btrfs", "lvm", "zfs"}, driver):
		return "", api.Errorf(api.BadRequest, "The requested backend '%s' isn't supported by init", driver)
	case !supportsDriver(server, driver):
		return "", api.Errorf(api.DriverUnavailable, "The requested backend '%s' isn't available on your system (missing tools)", driver)
	case f.StorageDevice != "":
		config["source"] = f.StorageDevice
	case f.StorageLoop != 0:
		config["size"] = fmt.Sprintf("%dGiB", f.StorageLoop)
	case f.StoragePool != "":
		config["source"] = f.StoragePool
	}
	name := "default"
	if f.StoragePool != "" && (f.StorageDevice != "" || f.StorageLoop != 0) {
		name = f.StoragePool // otherwise it is the source
	}
	p.StoragePools = []api.StoragePoolsPost{{Name: name, Driver: driver, StoragePoolPut: api.StoragePoolPut{Config: config}}}
	return name, nil
}

func supportsDriver(server *api.Server, driver string) bool {
	return slices.Contains(cli.StorageDrivers(server), driver)
}

// autoBridge returns an existing managed bridge. Without any managed network it adds a bridge with the first free name.
// With managed networks of other types only, it returns "", assuming that this is deliberate.
func autoBridge(ctx context.Context, c *client.Client, p *Preseed) (string, error) {
	networks, err := c.Networks(ctx, false)
	if err != nil {
		return "", err
	}
	isManaged := false
	for _, n := range networks {
		if n.Managed && n.Type == "bridge" {
			return n.Name, nil
		}
		isManaged = isManaged || n.Managed
	}
	if isManaged {
		return "", nil
	}
	name := FreeBridgeName(networks)
	p.Networks = []Network{{NetworksPost: api.NetworksPost{Name: name}}}
	return name, nil
}

// FreeBridgeName returns the first name incusbrN that none of the networks has.
func FreeBridgeName(networks []api.Network) string {
	for n := 0; ; n++ {
		name := "incusbr" + strconv.Itoa(n)
		if !slices.ContainsFunc(networks, func(other api.Network) bool { return other.Name == name }) {
			return name
		}
	}
}

// AutoOptions configure a non-interactive setup. The zero value selects the defaults.
type AutoOptions struct {
	NetworkAddress                             string
	NetworkPort                                int
	StorageBackend, StorageDevice, StoragePool string
	StorageLoop                                int // GiB
}

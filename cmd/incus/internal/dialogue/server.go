package dialogue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/device"
	"incusd/cmd/incus/internal/preseed"
	"incusd/cmd/incus/internal/prompt"
)

const gibibyte = 1 << 30

// askServer asks for the storage, network and listen address of a server that is not joining a cluster.
func (d *Dialogue) askServer(ctx context.Context, p *preseed.Preseed, clustered bool) error {
	root, err := d.AskStorage(ctx, p, clustered)
	if err != nil {
		return err
	}
	nic, err := d.AskNetwork(ctx, p, clustered)
	if err == nil && nic == nil && clustered {
		nic, err = p.ProposeOverlay(ctx, d.app, d.client)
	}
	if err != nil {
		return err
	}
	p.AddDevices(root, nic)
	if !clustered {
		if err := d.askListenAddress(ctx, p); err != nil {
			return err
		}
	}
	update, err := d.YesNo(ctx, "Would you like stale cached images to be updated automatically? (yes/no) [default=yes]: ", true)
	if err != nil || update {
		return err
	}
	p.SetConfig("images.auto_update_interval", "0")
	return nil
}

// AskStorage asks for storage pools. It returns the pool for root disks.
func (d *Dialogue) AskStorage(ctx context.Context, p *preseed.Preseed, clustered bool) (root string, err error) {
	if !clustered {
		yes, err := d.YesNo(ctx, "Do you want to configure a new storage pool? (yes/no) [default=yes]: ", true)
		if err != nil || !yes {
			return "", err
		}
		name, err := d.Text(ctx, "Name of the new storage pool [default=default]: ", "default", func(name string) error { return d.validatePoolName(ctx, name) })
		if err != nil {
			return "", err
		}
		return name, d.askPool(ctx, p, name, false)
	}
	for _, kind := range []struct {
		name, fallback string
		remote         bool
	}{{"local", d.defaultUnless("disk"), false}, {"remote", "no", true}} {
		question := fmt.Sprintf("Do you want to configure a new %s storage pool? (yes/no) [default=%s]: ", kind.name, kind.fallback)
		yes, err := d.YesNo(ctx, question, kind.fallback == "yes")
		if err != nil {
			return "", err
		}
		if !yes {
			continue
		}
		if len(d.backends(kind.remote)) == 0 {
			fmt.Fprintf(d.ErrOut, "No storage backends available for a %s storage pool on this host\n", kind.name)
			continue
		}
		if err := d.askPool(ctx, p, kind.name, kind.remote); err != nil {
			return "", err
		}
		root = cmp.Or(root, kind.name)
	}
	return root, nil
}

// validatePoolName rejects an invalid or existing pool name.
func (d *Dialogue) validatePoolName(ctx context.Context, name string) error {
	if err := api.ValidateName(name); err != nil {
		return err
	}
	_, _, err := d.client.StoragePool(ctx, name)
	return requireAbsent("storage pool", name, err)
}

// requireAbsent rejects the name of an existing resource, given the error from fetching it. Any error other than
// api.NotFound aborts the dialogue.
func requireAbsent(noun, name string, err error) error {
	switch {
	case err == nil:
		return fmt.Errorf("The requested %s %q already exists. Please choose another name.", noun, name)
	case errors.Is(err, api.NotFound):
		return nil
	}
	return prompt.AbortError{Err: err}
}

// backends returns the local or remote storage drivers available on the server.
func (d *Dialogue) backends(remote bool) []string {
	var names []string
	for _, driver := range d.server.Environment.StorageSupportedDrivers {
		if driver.Remote == remote {
			names = append(names, driver.Name)
		}
	}
	slices.Sort(names)
	return names
}

// DefaultDriver returns the storage driver to suggest among names.
func DefaultDriver(a *cli.App, names []string) string {
	if kind, _ := a.Statfs(a.StateDir()); kind == "btrfs" && slices.Contains(names, "btrfs") {
		return "btrfs"
	}
	for _, name := range []string{"zfs", "btrfs", "dir"} {
		if slices.Contains(names, name) {
			return name
		}
	}
	if len(names) == 0 {
		return ""
	}
	return names[0]
}

// askPool asks for the driver and configuration of a new pool.
func (d *Dialogue) askPool(ctx context.Context, p *preseed.Preseed, name string, remote bool) error {
	backends := d.backends(remote)
	if len(backends) == 0 {
		return cli.Errorf(api.DriverUnavailable, "No storage backends available")
	}
	driver := backends[0]
	if len(backends) > 1 {
		best := DefaultDriver(d.app, backends)
		question := fmt.Sprintf("Name of the storage backend to use (%s) [default=%s]: ", strings.Join(backends, ", "), best)
		var err error
		driver, err = d.Text(ctx, question, best, func(text string) error {
			if !slices.Contains(backends, text) {
				return fmt.Errorf("%q is not one of %s", text, strings.Join(backends, ", "))
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	config, err := d.askPoolConfig(ctx, name, driver)
	if err != nil {
		return err
	}
	p.StoragePools = append(p.StoragePools, api.StoragePoolsPost{Name: name, Driver: driver, StoragePoolPut: api.StoragePoolPut{Config: config}})
	return nil
}

func (d *Dialogue) askPoolConfig(ctx context.Context, name, driver string) (api.ConfigMap, error) {
	config := api.ConfigMap{}
	defaultPath := filepath.Join(d.app.StateDir(), "storage-pools", name)
	if driver == "dir" {
		source, err := d.Line(ctx, "Where should this storage pool store its data? [default="+defaultPath+"]: ")
		if source != "" && source != defaultPath {
			config["source"] = source
		}
		return config, err
	}
	if kind, _ := d.app.Statfs(d.app.StateDir()); driver == "btrfs" && kind == "btrfs" {
		yes, err := d.YesNo(ctx, "Would you like to create a new btrfs subvolume under "+d.app.StateDir()+"? (yes/no) [default=yes]: ", true)
		if err != nil || yes {
			config["source"] = defaultPath
			return config, err
		}
	}
	return config, d.askPoolSource(ctx, config, driver)
}

// askPoolSource asks for a block device, a loop file, or an existing pool.
func (d *Dialogue) askPoolSource(ctx context.Context, config api.ConfigMap, driver string) error {
	upper := strings.ToUpper(driver)
	create, err := d.YesNo(ctx, "Create a new "+upper+" pool? (yes/no) [default=yes]: ", true)
	if err != nil {
		return err
	}
	if !create {
		config["source"], err = d.Text(ctx, "Name of the existing "+upper+" pool or dataset: ", "", requireAnswer)
		return err
	}
	device, err := d.YesNo(ctx, "Would you like to use an existing empty block device (e.g. a disk or partition)? (yes/no) [default=no]: ", false)
	if err != nil {
		return err
	}
	if device {
		config["source"], err = d.Text(ctx, "Path to the existing block device: ", "", requireAnswer)
		return err
	}
	_, free := d.app.Statfs(d.app.StateDir())
	fallback := min(max(free/5/gibibyte, 5), 30)
	question := fmt.Sprintf("Size in GiB of the new loop device (1GiB minimum) [default=%dGiB]: ", fallback)
	size, err := d.Text(ctx, question, strconv.FormatUint(fallback, 10), validateGiB)
	config["size"] = strings.TrimSuffix(size, "GiB") + "GiB"
	return err
}

func requireAnswer(text string) error {
	if text == "" {
		return errors.New("A value is required")
	}
	return nil
}

func validateGiB(text string) error {
	if n, err := strconv.ParseUint(strings.TrimSuffix(text, "GiB"), 10, 32); err != nil || n < 1 {
		return errors.New("The minimum size is 1GiB; enter a whole number")
	}
	return nil
}

// AskNetwork asks for a new bridge or an existing network. It returns the network device for the default profile.
func (d *Dialogue) AskNetwork(ctx context.Context, p *preseed.Preseed, clustered bool) (api.ConfigMap, error) {
	if !clustered {
		fallback := d.defaultUnless("nic")
		yes, err := d.YesNo(ctx, "Would you like to create a new local network bridge? (yes/no) [default="+fallback+"]: ", fallback == "yes")
		if err != nil {
			return nil, err
		}
		if yes {
			return d.askBridge(ctx, p)
		}
	}
	yes, err := d.YesNo(ctx, "Would you like to configure Incus to use an existing bridge or host interface? (yes/no) [default=no]: ", false)
	if err != nil || !yes {
		return nil, err
	}
	var found *api.Network
	_, err = d.Text(ctx, "Name of the existing bridge or host interface: ", "", func(name string) (err error) {
		if err := requireAnswer(name); err != nil {
			return err
		}
		found, _, err = d.client.Network(ctx, name)
		if errors.Is(err, api.NotFound) {
			return errors.New("The requested interface doesn't exist. Please choose another one.")
		}
		if err != nil {
			return prompt.AbortError{Err: err}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return device.FirstNIC(found), nil
}

// askBridge asks for a new bridge.
func (d *Dialogue) askBridge(ctx context.Context, p *preseed.Preseed) (api.ConfigMap, error) {
	name, err := d.Text(ctx, "What should the new bridge be called? [default=incusbr0]: ", "incusbr0", func(name string) error {
		if err := validateBridgeName(name); err != nil {
			return err
		}
		_, _, err := d.client.Network(ctx, name)
		return requireAbsent("network bridge", name, err)
	})
	if err != nil {
		return nil, err
	}
	config := api.ConfigMap{}
	for _, family := range []string{"4", "6"} {
		if err := d.askSubnet(ctx, config, family); err != nil {
			return nil, err
		}
	}
	p.Networks = append(p.Networks, preseed.Network{NetworksPost: api.NetworksPost{Name: name, NetworkPut: api.NetworkPut{Config: config}}})
	return device.FirstNIC(&api.Network{Name: name, Managed: true}), nil
}

// validateBridgeName rejects an invalid interface name.
func validateBridgeName(name string) error {
	if len(name) < 2 || len(name) > 15 {
		return errors.New("The name of a bridge has 2 to 15 characters")
	}
	return api.ValidateName(name)
}

// askSubnet asks for a bridge's address in one family.
func (d *Dialogue) askSubnet(ctx context.Context, config api.ConfigMap, family string) error {
	key := "ipv" + family
	question := "What IPv" + family + " address should be used? (CIDR subnet notation, “auto” or “none”) [default=auto]: "
	address, err := d.Text(ctx, question, "auto", func(text string) error {
		if text == "auto" || text == "none" {
			return nil
		}
		ip, _, err := net.ParseCIDR(text)
		if err != nil || (ip.To4() != nil) != (family == "4") {
			return fmt.Errorf("%q is not an IPv%s address in CIDR notation", text, family)
		}
		return nil
	})
	if err != nil {
		return err
	}
	config[key+".address"] = address
	if address == "auto" || address == "none" {
		return nil
	}
	nat, err := d.YesNo(ctx, "Would you like to NAT IPv"+family+" traffic on your bridge? [default=yes]: ", true)
	config[key+".nat"] = strconv.FormatBool(nat)
	return err
}

// askListenAddress asks whether and where the server should listen on the network.
func (d *Dialogue) askListenAddress(ctx context.Context, p *preseed.Preseed) error {
	yes, err := d.YesNo(ctx, "Would you like the server to be available over the network? (yes/no) [default=no]: ", false)
	if err != nil || !yes {
		return err
	}
	host, err := d.Text(ctx, "Address to bind to (not including port) [default=all]: ", "all", func(text string) error {
		if text != "all" && net.ParseIP(text) == nil {
			return fmt.Errorf("%q is not an IP address", text)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if host == "all" {
		host = "::"
	}
	var address string
	_, err = d.Text(ctx, "Port to bind to [default=8443]: ", "8443", func(text string) error {
		if port, err := strconv.ParseUint(text, 10, 16); err != nil || port == 0 {
			return fmt.Errorf("%q is not a valid port", text)
		}
		address = net.JoinHostPort(host, text)
		if slices.Contains(d.server.Environment.Addresses, address) || d.server.Config["core.https_address"] == address {
			return nil // the server already listens there
		}
		return d.app.CheckListen(address)
	})
	if err != nil {
		return err
	}
	p.SetConfig("core.https_address", address)
	return nil
}

// defaultUnless returns the default answer to the offer of a new device: "no" if the server has one of that type in InUse.
func (d *Dialogue) defaultUnless(deviceType string) string {
	for _, device := range d.InUse {
		if device["type"] == deviceType {
			return "no"
		}
	}
	return "yes"
}

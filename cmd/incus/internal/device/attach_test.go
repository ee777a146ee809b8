package device_test

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

func TestNetworkIsAttachedToAProfile(t *testing.T) {
	fake := func(t *testing.T) *clitest.Shell {
		s := clitest.WithResource(t, "/1.0/profiles/web", clitest.WebProfile())
		s.Reply("GET /1.0/networks/br1", api.Network{Name: "br1", Type: "bridge", Managed: true})
		s.Reply("GET /1.0/networks/lan", api.Network{Name: "lan", Type: "bridge"})
		s.Reply("GET /1.0/networks/eno1", api.Network{Name: "eno1", Type: "physical"})
		return s
	}
	clitest.RunSteps(t, fake, []clitest.Step{
		{Args: "network attach-profile br1 web", Stdout: "Device br1 added to web\n", Request: "PUT /1.0/profiles/web",
			Body: clitest.DevicesBody(`"br1":{"network":"br1","type":"nic"},` + clitest.Eth0Device + "," + clitest.RootDevice)},
		{Args: "network attach-profile lan web eth1 eth5", Stdout: "Device eth1 added to web\n", Request: "PUT /1.0/profiles/web",
			Body: clitest.DevicesBody(clitest.Eth0Device + `,"eth1":{"name":"eth5","nictype":"bridged","parent":"lan","type":"nic"},` + clitest.RootDevice)},
		{Args: "network attach-profile eno1 web", Stdout: "Device eno1 added to web\n", Request: "PUT /1.0/profiles/web",
			Body: clitest.DevicesBody(`"eno1":{"nictype":"macvlan","parent":"eno1","type":"nic"},` + clitest.Eth0Device + "," + clitest.RootDevice)},
		{Args: "network detach-profile br0 web", Stdout: "Device eth0 removed from web\n", Request: "PUT /1.0/profiles/web", Body: clitest.DevicesBody(clitest.RootDevice)},
		{Args: "network detach-profile br0 web eth0", Stdout: "Device eth0 removed from web\n", Request: "PUT /1.0/profiles/web", Body: clitest.DevicesBody(clitest.RootDevice)},
	})
	s := fake(t)
	s.MustFail(t, "Error: The device already exists\nHint: choose another name, or change it: incus profile device set\n", "", "network", "attach-profile", "br1", "web", "eth0")
	s.MustFail(t, "Error: No device found for this network \"br1\"\nHint: see incus profile device show\n", "", "network", "detach-profile", "br1", "web")
	s.MustFail(t, "Error: Device doesn't exist: eth7\nHint: see incus profile device list\n", "", "network", "detach-profile", "br0", "web", "eth7")
	s.MustFail(t, "Error: Device \"root\" is not on network \"br0\"\n", "", "network", "detach-profile", "br0", "web", "root")
	s.MustFail(t, "Error: not found\n", "", "network", "attach-profile", "br9", "web")
	s.WantNoWrites(t)
	two := clitest.WebProfile()
	two.Devices["eth1"] = api.ConfigMap{"type": "nic", "nictype": "bridged", "parent": "br0"}
	s.Reply("GET /1.0/profiles/web", two)
	s.MustFail(t, "Error: More than one device is on network \"br0\": eth0, eth1\nHint: name one of them as the last argument\n", "", "network", "detach-profile", "br0", "web")
}

func TestVolumeIsAttachedToAProfile(t *testing.T) {
	block := clitest.BackupsVolume()
	block.Name, block.ContentType = "disk1", api.VolumeBlock
	fake := func(t *testing.T) *clitest.Shell {
		s := clitest.WithResource(t, "/1.0/profiles/web", clitest.WebProfile())
		s.Reply("GET /1.0/storage-pools/local/volumes/custom", []api.StorageVolume{clitest.BackupsVolume(), clitest.BackupsVolume(), block})
		return s
	}
	disk := func(name, path string) string {
		return `"` + name + `":{"path":"` + path + `","pool":"local","source":"backups","type":"disk"}`
	}
	clitest.RunSteps(t, fake, []clitest.Step{
		{Args: "storage volume attach-profile local backups web data /srv", Stdout: "Device data added to web\n", Request: "PUT /1.0/profiles/web",
			Body: clitest.DevicesBody(disk("data", "/srv") + "," + clitest.Eth0Device + "," + clitest.RootDevice)},
		{Args: "storage volume attach-profile local:local custom/backups web /srv", Stdout: "Device backups added to web\n", Request: "PUT /1.0/profiles/web",
			Body: clitest.DevicesBody(disk("backups", "/srv") + "," + clitest.Eth0Device + "," + clitest.RootDevice)},
		{Args: "storage volume attach-profile local backups web srv", Stdout: "Device backups added to web\n", Request: "PUT /1.0/profiles/web",
			Body: clitest.DevicesBody(disk("backups", "srv") + "," + clitest.Eth0Device + "," + clitest.RootDevice)},
		{Args: "storage volume attach-profile local disk1 web sdb", Stdout: "Device sdb added to web\n", Request: "PUT /1.0/profiles/web",
			Body: clitest.DevicesBody(clitest.Eth0Device + "," + clitest.RootDevice + `,"sdb":{"pool":"local","source":"disk1","type":"disk"}`)},
		{Args: "storage volume attach-profile local disk1 web", Stdout: "Device disk1 added to web\n", Request: "PUT /1.0/profiles/web",
			Body: clitest.DevicesBody(`"disk1":{"pool":"local","source":"disk1","type":"disk"},` + clitest.Eth0Device + "," + clitest.RootDevice)},
	})
	s := fake(t)
	s.MustFail(t, "Error: Custom filesystem volumes require a path to be defined\n"+
		"Hint: usage: incus storage volume attach-profile [<remote>:]<pool> <volume> <profile> [<device>] [<path>] [flags]\n",
		"", "storage", "volume", "attach-profile", "local", "backups", "web")
	s.MustFail(t, "Error: Storage volume not found\nHint: see incus storage volume list local\n", "", "storage", "volume", "attach-profile", "local", "none", "web")
	s.MustFail(t, "Error: No device found for this storage volume \"backups\"\nHint: see incus profile device show\n", "", "storage", "volume", "detach-profile", "local", "backups", "web")
	s.WantNoWrites(t)
	with := clitest.WebProfile()
	with.Devices["data"] = api.ConfigMap{"type": "disk", "pool": "local", "source": "backups", "path": "/srv"}
	s.Reply("GET /1.0/profiles/web", with)
	s.MustRun(t, "", "storage", "volume", "detach-profile", "local", "backups", "web")
	if got := s.Body(t, "PUT /1.0/profiles/web"); got != clitest.DevicesBody(clitest.Eth0Device+","+clitest.RootDevice) {
		t.Errorf("sent %s", got)
	}
}

func TestNetworksAndVolumesAreAttachedToInstances(t *testing.T) {
	for args, want := range map[string]string{
		"network attach br1 web1 eth1 lan":                   `{"name":"lan","network":"br1","type":"nic"}`,
		"storage volume attach local backups web1 eth1 /srv": `{"path":"/srv","pool":"local","source":"backups","type":"disk"}`,
	} {
		s := clitest.WithConfiguredInstance(t)
		s.Reply("GET /1.0/networks/br1", api.Network{Name: "br1", Type: "bridge", Managed: true})
		s.Reply("GET /1.0/storage-pools/local/volumes/custom", []api.StorageVolume{clitest.BackupsVolume()})
		if got := s.MustRun(t, "", clitest.SplitArgs(args)...); got != "Device eth1 added to web1\n" {
			t.Errorf("%s: said %q", args, got)
		}
		if body := s.Body(t, "PUT /1.0/instances/web1"); !strings.Contains(body, `"eth1":`+want) {
			t.Errorf("%s: sent %s", args, body)
		}
	}
	// A NIC inherited from a profile is not a local device.
	s := clitest.WithConfiguredInstance(t)
	s.MustFail(t, "Error: No device found for this network \"incusbr0\"\nHint: see incus config device show\n", "", "network", "detach", "incusbr0", "web1")
}

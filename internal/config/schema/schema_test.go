package schema

import (
	"errors"
	"strings"
	"testing"

	"incusd/api"
)

// values has key=value pairs with the text of their refusal, which is empty for valid ones.
type values map[string]string

func (v values) check(t *testing.T, validate func(before, after map[string]string) error) {
	t.Helper()
	for pair, want := range v {
		key, value, _ := strings.Cut(pair, "=")
		after := map[string]string{key: value}
		err := validate(nil, after)
		if want == "" {
			if err != nil {
				t.Errorf("%s is refused: %v", pair, err)
			}
			continue
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", pair, err, want)
			continue
		}
		if !errors.Is(err, api.ConfigInvalid) || api.AsError(err).NextStep() == "" {
			t.Errorf("%s: %#v", pair, err)
		}
		if err := validate(map[string]string{key: value}, after); err != nil {
			t.Errorf("%s was there, and is refused: %v", pair, err)
		}
	}
}

func TestProjectKeys(t *testing.T) {
	t.Parallel()
	values{
		"restricted.containers.privilege=alow":                      `value: Invalid value "alow" (not one of [allow unprivileged isolated])`,
		"restricted=perhaps":                                        `Invalid value for a boolean "perhaps"`,
		"limits.disk=lots":                                          "Invalid value: lots",
		"limits.disk=-1GiB":                                         "Invalid value: -1GiB",
		"limits.disk=99999999999999999999":                          "Invalid value: ",
		"limits.disk=10GiB":                                         "",
		"limits.disk.pool.fast=0":                                   "",
		"limits.disk.pool.=1":                                       `Invalid project configuration key "limits.disk.pool."`,
		"limits.disk.pool.fast=foo":                                 "Invalid value: foo",
		"limits.memory=foo":                                         "Invalid value: foo",
		"limits.memory=50%":                                         "Invalid value: 50%",
		"limits.instances=abc":                                      `Invalid value for an integer "abc"`,
		"limits.networks=-1":                                        `Invalid value for an integer "-1"`,
		"limits.cpu=4294967296":                                     "Invalid value for an integer",
		"limits.foo=1":                                              `Invalid project configuration key "limits.foo"`,
		"limits.foo=":                                               `Invalid project configuration key "limits.foo"`,
		"restricted.snapshots=foo":                                  `Invalid value "foo"`,
		"restricted.devices.disk=nosuch":                            `Invalid value "nosuch"`,
		"restricted.devices.disk.paths=etc":                         "expected an absolute path",
		"restricted.devices.disk.paths=/a, /b":                      "",
		"restricted.idmap.uid=5-1":                                  `Invalid value "5-1"`,
		"restricted.idmap.gid=0,1000-1999":                          "",
		"restricted.networks.subnets=lan":                           "isn't a valid value",
		"restricted.networks.subnets=lan:10.0.0.0/24,wan:fd00::/64": "",
		"restricted.networks.access=a,,b":                           "empty",
		"images.auto_update_cached=abc":                             "invalid boolean",
		"images.auto_update_interval=soon":                          "invalid integer",
		"images.compression_algorithm=rar":                          "Unsupported compression algorithm",
		"backups.compression_algorithm=gzip -T0 -x":                 `no option "-x"`,
		"images.default_architecture=z80":                           "Value must be one of",
		"network.hwaddr_pattern=10:66:6a:xx:xx:xx":                  "",
		"backups.compression_algorithm=zstd":                        "",
		"user.x=anything at all":                                    "",
		"users.x=1":                                                 `Invalid project configuration key "users.x"`,
	}.check(t, CheckProject)
}

func TestInstanceKeys(t *testing.T) {
	t.Parallel()
	values{
		"limits.cpu=two": "Invalid CPU limit syntax", "limits.cpu=2": "", "limits.cpu=0-3,5": "", "limits.cpu=0": "Invalid CPU limit syntax",
		"limits.cpu=1,0-3": "Cannot define CPU multiple times", "limits.cpu=sockets=1,cores=2": "", "limits.cpu=-1": "Invalid CPU limit syntax",
		"limits.cpu.allowance=50%": "", "limits.cpu.allowance=25ms/100ms": "", "limits.cpu.allowance=half": "Invalid allowance: half",
		"limits.cpu.priority=11": `Invalid value for a limit "11". Must be between 0 and 10`,
		"limits.memory=4G":       "Invalid value: 4G", "limits.memory=4GiB": "", "limits.memory=10%": "", "limits.memory=0": "Memory limit can't be 0",
		"limits.memory=0%": "Memory limit can't be 0%", "limits.memory=-5": "Invalid value: -5", "limits.memory.swap=perhaps": "isn't a valid value",
		"limits.processes=0": `Invalid value for an integer "0"`, "limits.processes=50": "",
		"limits.kernel.nofile=1024:unlimited": "", "limits.kernel.nofile=many": "SOFT:HARD",
		"boot.autostart=maybe": `"maybe" isn't a valid value`, "boot.autostart=last-state": "", "boot.autostart=On": "",
		"environment.A=b": "", "environment.A=b\nc": "", "environment.A=\x00": "cannot contain NUL",
		"raw.lxc=lxc.hook.start = /x\n# note": "", "raw.lxc=nonsense": "Invalid raw.lxc line: nonsense", "raw.lxc=lxc.log.file=/x": "not allowed",
		"raw.lxc=lxc.net.0.veth.pair=a\nlxc.net.10.ipv6.gateway=auto\nlxc.net.1=\nlxc.net=": "", "raw.lxc=lxc.net.0.nokey=1": "Unknown LXC configuration key",
		"raw.idmap=both 1000 0\nuid 5-9 5-9": "", "raw.idmap=all 1 1": "Failed to get ID map: Invalid ID map line: all 1 1", "raw.idmap=uid 1-9 1": "of different sizes",
		"snapshots.schedule=0 6 * * 1-5, @startup": "", "snapshots.schedule=daily": "Error parsing cron expr: daily",
		"snapshots.schedule=*/5 0-23/2 1,15W,L JAN-mar sun": "", "snapshots.schedule=60 6 * * *": "cron", "snapshots.schedule=0 24 * * *": "cron",
		"snapshots.schedule=0 6 32 * *": "cron", "snapshots.schedule=0 6 0 * *": "cron", "snapshots.schedule=0 6 * 13 *": "cron", "snapshots.schedule=0 6 * * 8": "cron",
		"snapshots.schedule=0 6 * sun *": "cron", "snapshots.schedule=0 noon * * *": "cron", "snapshots.schedule=0 6 * *": "cron",
		"snapshots.expiry=1w": "", "snapshots.expiry=soon": "Invalid expiry expression", "snapshots.expiry=24h": "H (hours)",
		"replication.interval=1H": "h (hours)", "replication.interval=1d": "24h", "replication.max_age=1H": "h (hours)",
		"cloud-init.user-data=#cloud-config\na: [": "not valid YAML", "cloud-init.user-data=#!/bin/sh\na: [": "",
		"cloud-init.user-data=#cloud-config\n" + strings.Repeat("k: 1\n", 2000): `not valid YAML: line 3: mapping key "k" already defined at line 2`,
		"cloud-init.network-config={" + strings.Repeat("k,", 10_000) + "}":      "not valid YAML: line 1",
		"systemd.credential-binary.x=?":                                         "base64", "security.syscalls.intercept.mount=x": "Invalid value for a boolean",
		"cluster.evacuate=run":   `Invalid value "run"`,
		"limit.cpu=2":            "Unknown configuration key: limit.cpu",
		"limit.cpu=":             "Unknown configuration key: limit.cpu", // what is unset may be misspelt, too
		"limits.cpu=":            "",
		"limits.cpus=2":          "Unknown configuration key: limits.cpus",
		"environment.=x":         "Unknown configuration key: environment.",
		"volatile.eth0.hwaddr=x": "Volatile keys can only be set on instances",
		"image.os=x":             "Image keys can only be set on instances",
	}.check(t, CheckProfile)
}

func TestKeysOfInstances(t *testing.T) {
	t.Parallel()
	values{
		"limits.cpu=sockets=1,cores=2":          "CPU topology syntax for limits.cpu is only supported for virtual machines",
		"security.idmap.base=-1":                `Invalid value for uint32 "-1": invalid syntax`,
		"security.idmap.size=65536":             "",
		"volatile.eth0.hwaddr=x":                "Invalid MAC address",
		"volatile.a.b.hwaddr=10:66:6a:00:00:01": "",
		"image.os=x":                            "",
		"limits.nope=1":                         "Unknown configuration key: limits.nope",
	}.check(t, CheckInstance)
}

func typeOf(network string) string {
	return map[string]string{"br": "bridge", "br0": "bridge", "br1": "bridge", "lan": "macvlan", "card": "physical"}[network]
}

func TestDevices(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                                    "Missing device type",
		"type=x":                              `Unsupported device type "x"`,
		"type=none":                           "",
		"type=none x=y":                       `Invalid device option "x"`,
		"type=nic":                            `A nic requires "network"`,
		"type=nic nictype=x":                  `Invalid nictype "x"`,
		"type=nic nictype=bridged":            `requires "parent"`,
		"type=nic nictype=bridged network=br": "in conjunction",
		"type=nic network=br hwadr=x":         `Invalid device option "hwadr"`,
		"type=nic network=br hwaddr=x":        `Invalid value for device option "hwaddr": Invalid MAC address, must be`,
		"type=nic network=br hwaddr=10:66:6a:00:00:01 name=eth0 ipv4.address=10.0.0.5 limits.max=10Mbit user.x=y": "",
		"type=nic network=br mtu=1500":                   `Cannot use "mtu" property in conjunction with "network" property`,
		"type=nic network=br parent=eth0":                `Cannot use "parent" property in conjunction with "network" property`,
		"type=nic network=br nictype= parent=":           "",
		"type=nic network=br mode=vepa":                  `Invalid device option "mode"`,
		"type=nic network=lan mode=vepa vlan=5":          "",
		"type=nic network=card mtu=9000":                 "",
		"type=nic network=nowhere ipv4.address=10.0.0.5": "",

		"type=nic nictype=p2p vlan=5":                                        `Invalid device option "vlan"`,
		"type=nic nictype=macvlan parent=eth0 mode=vepa":                     "",
		"type=nic nictype=routed parent=eth0 ipv4.address=10.0.0.1,10.0.0.2": "",
		"type=disk path=/":                  `must have a "pool"`,
		"type=disk path=/ pool=p source=/x": `may not have a "source"`,
		"type=disk path=/x":                 "is missing the required",
		"type=disk path=/ pool=p size=10GiB initial.uid=5 limits.read=10MB,50iops":    "",
		"type=disk path=/ pool=p size=big":                                            `Invalid value for device option "size": Invalid value: big`,
		"type=disk path=/x source=/y readonly=maybe":                                  `Invalid value for a boolean "maybe"`,
		"type=unix-char path=/dev/x major=10":                                         "Both major and minor",
		"type=unix-char path=/dev/x mode=0660 major=10 minor=1":                       "",
		"type=unix-char path=/dev/x mode=rw":                                          "octal",
		"type=proxy listen=tcp:0.0.0.0:80 connect=tcp:127.0.0.1:80 bind=here":         `Invalid binding side given`,
		"type=proxy listen=tcp:[::1]:80,90-99 connect=unix:@x":                        "",
		"type=proxy listen=udp::53 connect=udp:10.0.0.1:53":                           "",
		"type=proxy listen=tcp:0.0.0.0:80":                                            `A proxy requires "listen" and "connect"`,
		"type=proxy listen=tcp:80 connect=tcp:127.0.0.1:80":                           "expected tcp:ADDRESS:PORT",
		"type=proxy listen=tcp:0.0.0.0:80 connect=127.0.0.1:80":                       `Unknown protocol type "127.0.0.1"`,
		"type=proxy listen=tcp:0.0.0.0:80 connect=tcp:web:80":                         `Not an IP address "web"`,
		"type=proxy listen=tcp:0.0.0.0:99-90 connect=unix:":                           "device option",
		"type=usb vendorid=1d6b productid=2":                                          "four hexadecimal digits",
		"type=gpu gputype=physical id=0":                                              "",
		"type=infiniband nictype=sriov parent=ib0":                                    "",
		"type=pci address=0000:00:01.0 firmware=false":                                "",
		"type=tpm path=/dev/tpm0":                                                     "",
		"type=unix-hotplug vendorid=1d6b required=false":                              "",
		"type=unix-block source=/dev/sdz path=/dev/sda limits.read=5MB limits.max=5M": `Invalid device option "limits.max"`,

		"type=disk path=/x pool=p":                                 "is missing the required",
		"type=disk path=/x pool=p source=v":                        "",
		"type=disk path=/x pool=p source=/v":                       "cannot be specified as absolute paths",
		"type=disk path=/x source=v":                               `also requires "pool"`,
		"type=disk path=/x source=cephfs:a/b ceph.user_name=c":     "",
		"type=disk source=cloud-init:config":                       "",
		"type=disk path=/x source=tmpfs: size=1GiB":                "",
		"type=disk path=/x source=tmpfs: limits.read=1MB":          "cannot have I/O limits",
		"type=disk path=/x source=/y size=1GiB":                    "can have a size quota",
		"type=disk path=/x pool=p source=v size.state=1GiB":        "migration size quota",
		"type=disk path=/x pool=p source=v shift=true":             `"shift" property`,
		"type=disk path=/x source=/y optional=true":                "",
		"type=disk path=/x source=/y optional=true required=false": `both "required" and`,
		"type=disk path=/x source=/y recursive=true readonly=true": "Recursive read-only",
		"type=unix-char":                `missing the required "source" or "path"`,
		"type=unix-block mode=0660":     `missing the required "source" or "path"`,
		"type=unix-hotplug":             "requires one of vendorid, productid, pci",
		"type=infiniband nictype=sriov": `requires "parent"`,
		"type=infiniband parent=ib0":    `requires "nictype"`,
		"type=pci":                      `requires "address"`,
		"type=pci address=first":        `Invalid PCI address "first"`,
		"type=proxy listen=tcp:0.0.0.0:80-90 connect=tcp:127.0.0.1:80":               "",
		"type=proxy listen=tcp:0.0.0.0:80 connect=tcp:127.0.0.1:80-90":               "Mismatch between listen port(s) and connect port(s) count",
		"type=proxy listen=tcp:0.0.0.0:80-90 connect=tcp:127.0.0.1:80,81":            "Mismatch",
		"type=proxy listen=tcp:0.0.0.0:80-90,85 connect=tcp:127.0.0.1:80":            "Duplicate listen port 85",
		"type=proxy listen=tcp:[::]:80 connect=tcp:10.0.0.2:80 nat=true":             "Cannot mix IP versions",
		"type=proxy listen=unix:/x connect=tcp:127.0.0.1:80,81":                      "Mismatch",
		"type=proxy listen=unix:/x connect=tcp:127.0.0.1:80 mode=0660 uid=5":         "",
		"type=proxy listen=unix:@x connect=tcp:127.0.0.1:80 mode=0660":               "non-abstract unix sockets",
		"type=proxy listen=tcp:0.0.0.0:80 connect=unix:/x proxy_protocol=true":       "PROXY header",
		"type=proxy listen=tcp:10.0.0.1:80 connect=udp:10.0.0.2:80 nat=true":         "Proxying tcp <-> udp",
		"type=proxy listen=tcp:10.0.0.1:80 connect=tcp:10.0.0.2:80 nat=1 bind=guest": "Only host-bound proxies",
		"type=proxy listen=tcp:10.0.0.1:80 connect=tcp:10.0.0.2:80 bind=container":   "",
	} {
		device := api.ConfigMap{}
		for _, pair := range strings.Fields(text) {
			key, value, _ := strings.Cut(pair, "=")
			device[key] = value
		}
		err := CheckDevices(nil, map[string]api.ConfigMap{"d": device}, typeOf)
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
	root := api.ConfigMap{"type": "disk", "path": "/", "pool": "p"}
	data := api.ConfigMap{"type": "disk", "path": "/data", "source": "/srv"}
	for text, devices := range map[string]map[string]api.ConfigMap{
		`Invalid device name "a/b"`:     {"a/b": {"type": "none"}},
		"only one root disk is allowed": {"a": root, "b": root},
		`uses the same path "/data"`:    {"a": data, "b": data},
	} {
		if err := CheckDevices(nil, devices, typeOf); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%v, want %q", err, text)
		}
	}
}

// An option that a former version has accepted stays while others are changed.
func TestOptionsThatAFormerVersionAcceptedStay(t *testing.T) {
	t.Parallel()
	old := map[string]api.ConfigMap{"eth0": {"type": "nic", "network": "br0", "hwadr": "x", "mtu": "big"}}
	next := map[string]api.ConfigMap{"eth0": {"type": "nic", "network": "br1", "hwadr": "x", "mtu": "big"}}
	if err := CheckDevices(old, next, typeOf); err != nil {
		t.Error(err)
	}
	old["web"], next["web"] = api.ConfigMap{"type": "proxy", "listen": "x"}, api.ConfigMap{"type": "proxy", "listen": "x"}
	if err := CheckDevices(old, next, typeOf); err != nil {
		t.Error(err)
	}
	for _, devices := range []map[string]api.ConfigMap{old, next} {
		devices["a"] = api.ConfigMap{"type": "disk", "path": "/data", "pool": "p"} // without a source
		devices["b"] = api.ConfigMap{"type": "disk", "path": "/data", "source": "srv"}
		devices["c"] = api.ConfigMap{"type": "nic"}
		devices["d"] = api.ConfigMap{"type": "pci", "address": "first"}
	}
	if err := CheckDevices(old, next, typeOf); err != nil {
		t.Error(err)
	}
	next["eth0"]["mtu"] = "bigger"
	if err := CheckDevices(old, next, typeOf); err == nil {
		t.Error("a new value is not checked")
	}
}

func TestSnapshotsOfVolumes(t *testing.T) {
	t.Parallel()
	values{
		"snapshots.expiry=1w": "", "snapshots.expiry=soon": `Invalid value for option "snapshots.expiry"`, "snapshots.schedule=daily": "Error parsing cron expr",
		"size=big": "", "limits.cpu=two": "", // keys of other kinds are not checked
	}.check(t, func(before, after map[string]string) error { return CheckSnapshots("", before, after) })
	values{"volume.snapshots.expiry=soon": `"volume.snapshots.expiry"`, "snapshots.expiry=soon": ""}.
		check(t, func(before, after map[string]string) error { return CheckSnapshots("volume.", before, after) })
	old := map[string]string{"snapshots.expiry": "soon"}
	if err := CheckSnapshots("", old, old); err != nil {
		t.Errorf("what is stored already is checked: %v", err)
	}
}

func TestOnlyBooleanOptionsCanBeSwitchedOff(t *testing.T) {
	for option, want := range map[string]string{"vlan": "vlan", "security.acls": "", "gvrp": "", "typo": "typo"} {
		if got := BlockingOption(map[string]string{"type": "nic", "network": "br0", option: "0"}); got != want {
			t.Errorf("%s=0 is blocked by %q, want %q", option, got, want)
		}
	}
}

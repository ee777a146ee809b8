package docs

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/config/schema"
	"incusd/internal/host/network"
	"incusd/internal/host/storage"
)

// unknownKey matches the errors for keys that no schema has.
var unknownKey = regexp.MustCompile(`Invalid (device )?option|Unknown configuration key|unknown key|Invalid project configuration key "[^"]*"$`)

func TestNoKeyOfIncusIsUnknown(t *testing.T) {
	list, err := os.ReadFile("testdata/incus-keys.txt")
	if err != nil {
		t.Fatal(err)
	}
	concrete := strings.NewReplacer("*", "x", "POOL_NAME", "p", "NAME", "n", "<name>", "eth0", "<GUID>", "8be4df61-93ca-11d2-aa0d-00e098032b8c")
	for _, section := range strings.Split(string(list), "\n[")[1:] {
		object, names, _ := strings.Cut(section, "]")
		if isCheckedElsewhere(object) {
			continue
		}
		check := keyChecker(t, object)
		isUnknown := func(key string) bool {
			err := check(key)
			return err != nil && unknownKey.MatchString(api.AsError(err).Message)
		}
		if object != "image" && !isUnknown("no.such.key") { // an image's properties are free-form
			t.Errorf("%s: an unknown key is not recognized: %v", object, check("no.such.key"))
		}
		for _, key := range strings.Fields(concrete.Replace(names)) {
			if key != "+" && isUnknown(key) {
				t.Errorf("%s: %v", object, check(key))
			}
		}
	}
}

func TestUnsupportedObjectsAreRefusedByName(t *testing.T) {
	if _, err := network.Validate("ovn", "n", nil, nil); !errors.Is(err, api.DriverUnavailable) {
		t.Error(err)
	}
	for _, driver := range remoteDrivers {
		if err := new(storage.Manager).CheckDriver(t.Context(), driver); !errors.Is(err, api.DriverUnavailable) {
			t.Error(driver, err)
		}
	}
}

var remoteDrivers = []string{"ceph", "cephfs", "cephobject", "linstor", "truenas"}

// isCheckedElsewhere reports whether a kind of object cannot be created at all, or has its schema in internal/state,
// whose tests read the same list.
func isCheckedElsewhere(object string) bool {
	inState := []string{"cluster", "cluster_group", "network_forward"}
	absent := []string{"network_address_set", "network_integration", "network_load_balancer", "network_ovn", "network_zone"}
	driver := object[strings.LastIndexByte(object, '_')+1:]
	return slices.Contains(inState, object) || slices.Contains(absent, object) ||
		strings.HasPrefix(object, "storage_bucket_") || slices.Contains(remoteDrivers, driver)
}

// keyChecker returns a function that sets a key on an object of the list. The value need not be valid.
func keyChecker(t *testing.T, object string) func(key string) error {
	with := func(key string) map[string]string { return map[string]string{key: "1"} }
	kind, variant, _ := strings.Cut(strings.Replace(object, "storage_volume", "volume", 1), "_")
	switch {
	case kind == "server":
		return func(key string) error { _, err := config.Validate(nil, with(key)); return err }
	case kind == "project":
		return func(key string) error { return schema.CheckProject(nil, with(key)) }
	case kind == "instance":
		return func(key string) error { return schema.CheckInstance(nil, with(key)) }
	case kind == "image":
		return func(key string) error { return schema.CheckInstance(nil, with("image."+key)) }
	case kind == "network":
		return func(key string) error { _, err := network.Validate(variant, "n", with(key), nil); return err }
	case kind == "storage":
		return func(key string) error { return validatePool(variant, key, "") }
	case kind == "volume":
		return func(key string) error {
			return errors.Join(validateVolume(variant, key, ""), validatePool(variant, "volume."+key, ""))
		}
	case strings.HasPrefix(kind, "devices/"):
		return func(key string) error { return checkDeviceKey(strings.TrimPrefix(kind, "devices/"), variant, key) }
	}
	t.Fatalf("no schema for %s", object)
	return nil
}

// checkDeviceKey adds an empty option to a complete device.
func checkDeviceKey(kind, variant, key string) error {
	device := map[string]api.ConfigMap{
		"disk":            {"path": "/mnt", "source": "/srv"},
		"infiniband":      {"nictype": "physical", "parent": "ib0"},
		"nic":             {"nictype": variant, "parent": "eth0"},
		"pci":             {"address": "0000:00:01.0"},
		"proxy":           {"listen": "tcp:0.0.0.0:80", "connect": "tcp:127.0.0.1:80"},
		"unix-char-block": {"path": "/dev/x"},
		"unix-hotplug":    {"vendorid": "1234"},
	}[kind]
	if device == nil || kind == "nic" && key == "network" {
		device = api.ConfigMap{}
	}
	device["type"] = strings.Replace(kind, "char-", "", 1) // unix-block has the options of both
	if key == "network" {
		device[key] = "n"
	} else if device[key] == "" {
		device[key] = ""
	}
	return schema.CheckDevices(nil, map[string]api.ConfigMap{"d": device}, func(string) string { return "" })
}

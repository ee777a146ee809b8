package roundtrip

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
)

// A history changes the objects of a server at random.
type history struct {
	*server
	random *rand.Rand
	// snapshots has the files of each snapshot, by object and name.
	snapshots map[string]map[string]map[string]string
	// serial makes names unique.
	serial int
}

func newHistory(t *testing.T, random *rand.Rand, v variant) *history {
	h := &history{server: startServer(t, v, v.from), random: random, snapshots: map[string]map[string]map[string]string{}}
	volumes := urlOf("storage-pools", mainPool) + "/volumes/custom"
	h.do("POST", "/1.0/instances", object{"name": instance, "source": object{"type": "none"}})
	h.do("POST", volumes, object{"name": fileVolume})
	h.do("POST", volumes, object{"name": blockVolume, "content_type": "block", "config": object{"size": "4MiB"}})
	for _, o := range objects {
		h.snapshots[o] = map[string]map[string]string{}
	}
	return h
}

func (h *history) run(steps int) {
	all := []func(){
		h.changeFiles, h.changeFiles, h.changeFiles, h.setValues, h.setValues, h.snapshot, h.snapshot, h.snapshot, h.changeSnapshot,
		h.addProfile, h.addDevice, h.removeProfile, h.removeDevice, h.renameProfile, h.restoreSnapshot,
	}
	for range steps {
		pick(h.random, all...)()
	}
}

func (h *history) anyObject() string {
	return pick(h.random, instance, instance, instance, fileVolume, fileVolume, blockVolume)
}

// oddText returns a text of pieces that are special in YAML, JSON or a URL.
func (h *history) oddText() string {
	var text strings.Builder
	for range 1 + h.random.IntN(4) {
		text.WriteString(pick(h.random,
			"\t", "\tx\n", "\n", "\r\n", " ", "a", "#", ": ", "- ", "|", "'", `"`, `\`, "<<", "~", "null", "yes", "1.10", "0x1f", "1:30", "2020-01-01",
			"---", "{", "&a", "*a", "%", "é", "😀", "\u00a0", "\u0085", "\u2028", "\ufeff", "\x1b", "\x7f", strings.Repeat("long ", 300)))
	}
	return text.String()
}

// oddName returns a new valid name.
func (h *history) oddName() string {
	h.serial++
	middle := pick(h.random, "", ".", "_", "e", ":", "#", "%2f", "@", `\`, "=", ",", "é", "{[", ".img", ".bin", "_-", strings.Repeat("x", 58))
	return fmt.Sprint(h.serial, middle, pick(h.random, "0", "a"))
}

// edit changes the settings of an object.
func (h *history) edit(path string, change func(*api.InstancePut)) {
	h.T.Helper()
	var put api.InstancePut
	h.get(path, &put)
	change(&put)
	h.do("PUT", path, put)
}

func (h *history) setValues() {
	key := "user." + pick(h.random, "a", "b", "<<", "a:b", "é", "#", "1", strings.Repeat("k", 200))
	h.edit(pathOf(h.anyObject()), func(put *api.InstancePut) {
		put.Description, put.Config[key] = h.oddText(), h.oddText()
		put.Config["snapshots.schedule"] = pick(h.random, "", "@never", "0 0 30 2 *", "0 */24 31 4 ?")
	})
}

func (h *history) changeFiles() {
	o := h.anyObject()
	for range 1 + h.random.IntN(8) {
		if o == blockVolume {
			writeBlock(h.T, h.random, h.dirOf(o))
		} else {
			changeTree(h.T, h.random, h.dirOf(o))
		}
	}
}

func (h *history) snapshot() {
	o, name := h.anyObject(), h.oddName()
	expiry := pick(h.random, time.Time{}, time.Date(2999, 1, 2, 3, 4, 5, 6, time.UTC))
	h.snapshots[o][name] = h.files(o)
	h.do("POST", pathOf(o)+"/snapshots", object{"name": name, "expires_at": expiry})
}

func (h *history) anySnapshot() (o, name string, ok bool) {
	o = h.anyObject()
	if len(h.snapshots[o]) == 0 {
		return "", "", false
	}
	return o, pick(h.random, slices.Sorted(maps.Keys(h.snapshots[o]))...), true
}

// changeSnapshot renames or deletes one.
func (h *history) changeSnapshot() {
	o, name, ok := h.anySnapshot()
	if !ok {
		return
	}
	path := pathOf(o) + "/snapshots/" + url.PathEscape(name)
	if next := h.oddName(); h.random.IntN(2) == 0 {
		h.do("POST", path, object{"name": next})
		h.snapshots[o][next] = h.snapshots[o][name]
	} else {
		h.do("DELETE", path, nil)
	}
	delete(h.snapshots[o], name)
}

func (h *history) restoreSnapshot() {
	o, name, ok := h.anySnapshot()
	if !ok {
		return
	}
	if err := h.restore(o, name, false); errors.Is(err, api.NotFound) || errors.Is(err, api.ConfigInvalid) { // it needs a deleted object
		must(h.T, h.restore(o, name, true))
	} else {
		must(h.T, err)
	}
}

// newDevice creates a network, or a pool with a volume, and returns a device that uses it.
func (h *history) newDevice() (name string, device api.ConfigMap) {
	h.serial++
	name = fmt.Sprint("d", h.serial)
	if h.random.IntN(2) == 0 {
		h.createNetwork(name)
		return name, api.ConfigMap{"type": "nic", "network": name}
	}
	h.createPoolWithVolume(name)
	return name, api.ConfigMap{"type": "disk", "pool": name, "source": "data", "path": "/mnt/" + name}
}

// retire deletes or renames what a removed device has used.
func (h *history) retire(device api.ConfigMap) {
	h.serial++
	pool := urlOf("storage-pools", device["pool"])
	network, newName := urlOf("networks", device["network"]), object{"name": fmt.Sprint("r", h.serial)}
	switch rename := h.random.IntN(3) == 0; {
	case device["network"] != "" && rename:
		h.do("POST", network, newName)
	case device["network"] != "":
		h.do("DELETE", network, nil)
	case device["pool"] == mainPool:
	case rename:
		h.do("POST", pool+"/volumes/custom/data", newName)
	default:
		h.do("DELETE", pool+"/volumes/custom/data", nil)
		h.do("DELETE", pool, nil)
	}
}

func (h *history) addDevice() {
	name, device := "volume", api.ConfigMap{"type": "disk", "pool": mainPool, "source": fileVolume, "path": "/files"}
	if h.random.IntN(4) > 0 {
		name, device = h.newDevice()
	}
	h.edit(pathOf(instance), func(put *api.InstancePut) { put.Devices[name] = device })
}

func (h *history) removeDevice() {
	var removed api.ConfigMap
	h.edit(pathOf(instance), func(put *api.InstancePut) {
		if len(put.Devices) > 0 {
			name := pick(h.random, slices.Sorted(maps.Keys(put.Devices))...)
			removed = put.Devices[name]
			delete(put.Devices, name)
		}
	})
	if removed != nil {
		h.retire(removed)
	}
}

func (h *history) addProfile() {
	name, device := h.newDevice()
	profile := api.ProfilesPost{Name: h.oddName()}
	profile.Config, profile.Devices = api.ConfigMap{"user.profile": h.oddText()}, map[string]api.ConfigMap{name: device}
	h.do("POST", "/1.0/profiles", profile)
	h.edit(pathOf(instance), func(put *api.InstancePut) { put.Profiles = append(put.Profiles, profile.Name) })
}

// anyProfile returns one of the instance's profiles other than the default one.
func (h *history) anyProfile() (name string, ok bool) {
	var i api.Instance
	if h.get(pathOf(instance), &i); len(i.Profiles) < 2 {
		return "", false
	}
	return pick(h.random, i.Profiles[1:]...), true
}

func (h *history) renameProfile() {
	if name, ok := h.anyProfile(); ok {
		h.do("POST", urlOf("profiles", name), object{"name": h.oddName()})
	}
}

func (h *history) removeProfile() {
	name, ok := h.anyProfile()
	if !ok {
		return
	}
	var profile api.Profile
	h.get(urlOf("profiles", name), &profile)
	h.edit(pathOf(instance), func(put *api.InstancePut) {
		put.Profiles = slices.DeleteFunc(put.Profiles, func(p string) bool { return p == name })
	})
	h.do("DELETE", urlOf("profiles", name), nil)
	for _, device := range profile.Devices {
		h.retire(device)
	}
}

package clitest

import (
	"encoding/json"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/client/clienttest"
)

// Clustered returns a fake daemon that is node1 of the cluster in testdata.
func Clustered(t *testing.T) *Shell {
	t.Helper()
	s := NewShell(t)
	s.Reply("GET /1.0", json.RawMessage(Golden(t, "server.json")))
	s.Reply("GET /1.0/cluster", api.Cluster{ServerName: "node1", Enabled: true, MemberConfig: []api.ClusterMemberConfigKey{}})
	members := LoadJSON[[]json.RawMessage](t, "cluster-list.json.out")
	s.Reply("GET /1.0/cluster/members", members)
	s.Reply("GET /1.0/cluster/members/node1", members[0])
	s.Reply("GET /1.0/cluster/members/node1/state", json.RawMessage(Golden(t, "member-state.json")))
	s.Reply("GET /1.0/operations", json.RawMessage(Golden(t, "query-operations.out")))
	s.Refuse("GET /1.0/cluster/members/nope", 404, "Cluster member not found", nil)
	return s
}

// Standalone returns a fake daemon that is not clustered.
func Standalone(t *testing.T, config api.ConfigMap) *Shell {
	t.Helper()
	s := NewShell(t)
	server := api.Server{}
	server.Config = config
	server.Environment.ServerName = "server1"
	server.Environment.ServerVersion = api.Version
	server.Environment.StorageSupportedDrivers = []api.StorageDriverInfo{{Name: "btrfs", Version: "6"}, {Name: "dir", Version: "1"}}
	if address := config["core.https_address"]; address != "" {
		server.Environment.Addresses = []string{address}
	}
	s.Reply("GET /1.0", server)
	s.Reply("PUT /1.0", struct{}{})
	s.Reply("PATCH /1.0", struct{}{})
	s.Reply("GET /1.0/cluster", api.Cluster{MemberConfig: []api.ClusterMemberConfigKey{}})
	s.ReplyAsync("PUT /1.0/cluster", SucceededTask("Creating bootstrap node"))
	s.Reply("GET /1.0/storage-pools", []api.StoragePool{})
	s.Reply("POST /1.0/storage-pools", struct{}{})
	s.Reply("GET /1.0/networks", []api.Network{{Name: "eth0", Type: "physical"}})
	s.Reply("POST /1.0/networks", struct{}{})
	s.Reply("GET /1.0/profiles/default", api.Profile{Name: "default"})
	s.Reply("PUT /1.0/profiles/default", struct{}{})
	s.System.Statfs = func(string) (string, uint64) { return "", 45 << 30 }
	s.System.CheckListen = func(string) error { return nil }
	return s
}

// SucceededTask returns a successful task operation.
func SucceededTask(description string) api.Operation {
	return api.Operation{
		ID: "9e871762", Class: api.OperationClassTask, Description: description,
		Status: api.Success.String(), StatusCode: api.Success,
	}
}

// DefaultGroup returns the default group of the Clustered fixture.
func DefaultGroup() api.ClusterGroup {
	return api.ClusterGroup{
		ClusterGroupPut: api.ClusterGroupPut{Description: "Default cluster group", Members: []string{"node1", "node2", "node3"}, Config: api.ConfigMap{}},
		Name:            "default", UsedBy: []string{},
	}
}

// GPUGroup returns a group that contains node1.
func GPUGroup() api.ClusterGroup {
	return api.ClusterGroup{
		ClusterGroupPut: api.ClusterGroupPut{Description: "fast", Members: []string{"node1"}, Config: api.ConfigMap{"user.x": "1"}},
		Name:            "gpu", UsedBy: []string{},
	}
}

// WithGroups returns a fake daemon of a cluster with these groups. node1 is in two of them.
func WithGroups(groups ...api.ClusterGroup) func(*testing.T) *Shell {
	return func(t *testing.T) *Shell {
		s := Clustered(t)
		s.Reply("GET /1.0/cluster/groups", groups)
		s.Reply("POST /1.0/cluster/groups", struct{}{})
		for _, g := range groups {
			s.Reply("GET /1.0/cluster/groups/"+g.Name, g)
			for _, method := range []string{"PUT", "POST", "DELETE"} {
				s.Reply(method+" /1.0/cluster/groups/"+g.Name, struct{}{})
			}
		}
		member := LoadJSON[[]api.ClusterMember](t, "cluster-list.json.out")[0]
		member.Groups = []string{"default", "gpu"}
		s.Reply("GET /1.0/cluster/members/node1", member)
		s.Reply("PUT /1.0/cluster/members/node1", struct{}{})
		s.Reply("POST /1.0/cluster/members/node1", struct{}{})
		return s
	}
}

// StaleResponse returns a handler that responds like a member without quorum.
func StaleResponse(metadata any) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Incus-Stale", "no_quorum; index=7; since=2026-11-22T08:57:28Z; voters=3; missing=node2,node3")
		clienttest.Sync(w, metadata)
	}
}

// WithConfiguredInstance returns a fake daemon with the instance web1, which has one local device and inherits two from
// a profile.
func WithConfiguredInstance(t *testing.T) *Shell {
	t.Helper()
	s := NewShell(t)
	own := map[string]api.ConfigMap{"data": {"type": "disk", "source": "/opt", "path": "/mnt"}}
	all := maps.Clone(own)
	all["root"] = api.ConfigMap{"type": "disk", "path": "/", "pool": "default"}
	all["eth0"] = api.ConfigMap{"type": "nic", "network": "incusbr0"}
	instance := api.Instance{
		Name: "web1", ExpandedConfig: api.ConfigMap{"user.team": "b", "user.all": "yes"}, ExpandedDevices: all,
		InstancePut: api.InstancePut{Architecture: "x86_64", Config: api.ConfigMap{"user.team": "b"}, Devices: own, Profiles: []string{"default"}, Description: "web"},
	}
	s.Handle("GET /1.0/instances/web1", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("ETag", "tag")
		clienttest.Sync(w, instance)
	})
	s.ReplyAsync("PUT /1.0/instances/web1", SucceededTask("Updating instance"))
	return s
}

// WriteFiles creates files below dir from a map of paths to contents. A path with a trailing slash is a directory, and
// the content "-> x" is a symlink to x.
func WriteFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(path), 0o755)
		if target, isLink := strings.CutPrefix(text, "-> "); isLink {
			err = os.Symlink(target, path)
		} else if strings.HasSuffix(name, "/") {
			err = os.MkdirAll(path, 0o755)
		} else if err == nil {
			err = os.WriteFile(path, []byte(text), 0o640)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// WithCreatableInstance returns a fake daemon that has the image bb and accepts the creation of c1.
func WithCreatableInstance(t *testing.T) *Shell {
	t.Helper()
	s := Standalone(t, nil)
	s.Reply("GET /1.0/images/aliases/bb", api.ImageAliasesEntry{ImageAliasesEntryPut: api.ImageAliasesEntryPut{Target: "fbc550"}, Name: "bb"})
	s.Reply("GET /1.0/images/fbc550", api.Image{Fingerprint: "fbc550ddf36b", Type: "container"})
	s.Refuse("GET /1.0/networks/nope", 404, "Network not found", nil)
	s.Reply("GET /1.0/networks/incusbr0", api.Network{Name: "incusbr0", Managed: true, Type: "bridge"})
	s.Refuse("GET /1.0/storage-pools/nope", 404, "Storage pool not found", nil)
	s.Reply("GET /1.0/storage-pools/fast", api.StoragePool{Name: "fast"})
	s.Reply("GET /1.0/profiles/default", api.Profile{Name: "default", ProfilePut: api.ProfilePut{Devices: map[string]api.ConfigMap{
		"root": {"type": "disk", "path": "/", "pool": "default"}, "eth0": {"type": "nic", "network": "incusbr0"},
	}}})
	op := SucceededTask("Creating instance")
	op.Resources = map[string][]string{"instances": {"/1.0/instances/c1"}}
	s.ReplyAsync("POST /1.0/instances", op)
	s.Reply("GET /1.0/instances/c1", api.Instance{Name: "c1", ExpandedDevices: map[string]api.ConfigMap{"eth0": {"type": "nic"}}})
	return s
}

// WithInstanceStates returns a fake daemon with the instances run (running), halt (stopped), ice (frozen) and once
// (running and ephemeral).
func WithInstanceStates(t *testing.T) *Shell {
	t.Helper()
	s := NewShell(t)
	for name, status := range map[string]api.StatusCode{"run": api.Running, "halt": api.Stopped, "ice": api.Frozen, "once": api.Running} {
		path := "/1.0/instances/" + name
		instance := api.Instance{Name: name, StatusCode: status}
		instance.Ephemeral = name == "once"
		s.Reply("GET "+path, instance)
		s.ReplyAsync("PUT "+path+"/state", SucceededTask(""))
		s.ReplyAsync("DELETE "+path, SucceededTask(""))
		s.ReplyAsync("POST "+path, SucceededTask(""))
	}
	s.ReplyAsync("PUT /1.0/instances", SucceededTask(""))
	s.Refuse("GET /1.0/instances/nope", 404, "Instance not found", nil)
	s.Refuse("PUT /1.0/instances/nope/state", 404, "Instance not found", nil)
	return s
}

// WebProfile returns a profile with two devices.
func WebProfile() api.Profile {
	return api.Profile{
		ProfilePut: api.ProfilePut{
			Config: api.ConfigMap{"user.owner": "jane"}, Description: "shop",
			Devices: map[string]api.ConfigMap{
				"root": {"type": "disk", "path": "/", "pool": "local"},
				"eth0": {"type": "nic", "network": "br0"},
			},
		},
		Name: "web", Project: "default", UsedBy: []string{},
	}
}

// DevicesBody returns the request body that replaces the devices of WebProfile.
func DevicesBody(json string) string {
	return `{"config":{"user.owner":"jane"},"description":"shop","devices":{` + json + `}}`
}

// The devices of WebProfile, for DevicesBody.
const (
	RootDevice = `"root":{"path":"/","pool":"local","type":"disk"}`
	Eth0Device = `"eth0":{"network":"br0","type":"nic"}`
)

// WithResource returns a clustered fake daemon that serves object at path and accepts changes to it.
func WithResource(t *testing.T, path string, object any) *Shell {
	t.Helper()
	s := Clustered(t)
	s.Reply("GET "+path, object)
	for _, method := range []string{"PUT ", "POST ", "DELETE "} {
		s.Reply(method+path, struct{}{})
	}
	collection := path[:strings.LastIndexByte(path, '/')]
	s.Reply("GET "+collection, []any{object})
	s.Reply("POST "+collection, struct{}{})
	return s
}

// LocalPool returns the storage pool "local".
func LocalPool() api.StoragePool {
	return api.StoragePool{
		StoragePoolPut: api.StoragePoolPut{Config: api.ConfigMap{"size": "20GiB", "user.x": "1"}, Description: "fast"},
		Name:           "local", Driver: "btrfs", Status: api.EntityCreated, Locations: []string{"node1", "node2"},
		UsedBy: []string{"/1.0/profiles/default", "/1.0/profiles/web?project=shop", "/1.0/storage-pools/local/volumes/custom/backups"},
	}
}

// BackupsVolume returns the custom volume "backups" in LocalPool.
func BackupsVolume() api.StorageVolume {
	return api.StorageVolume{
		StorageVolumePut: api.StorageVolumePut{Config: api.ConfigMap{"size": "10GiB"}, Description: "nightly"},
		Name:             "backups", Pool: "local", Type: "custom", ContentType: "filesystem", Location: "node2", Project: "default",
		UsedBy: []string{"/1.0/profiles/default"}, CreatedAt: time.Date(2026, 11, 22, 8, 57, 28, 0, time.UTC),
	}
}

// VolumePath is the API path of BackupsVolume.
const VolumePath = "/1.0/storage-pools/local/volumes/custom/backups"

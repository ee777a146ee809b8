package automation

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"testing"

	"incusd/internal/testenv/ownnet"
)

// The keys that the provider leaves to the server, as its documentation lists them.
const (
	ofProject = "features.images features.profiles features.storage.volumes features.storage.buckets"
	ofDir     = "source volatile."
	ofBtrfs   = "source size volatile."
	ofVolume  = "block.filesystem block.mount_options volatile."
	ofNetwork = "bridge.mtu ipv4.address ipv4.nat ipv6.address ipv6.nat network tunnel. volatile."
)

// anywhere are resources that every server can have.
var anywhere = []resource{
	{
		in: "/1.0/projects", computed: ofProject,
		want: `{"name": "plain", "description": "Terraform provider test project"}`,
		next: `{"description": "", "config": {"user.owner": "ops"}}`,
	},
	{
		in: "/1.0/projects", computed: ofProject,
		want: `{"name": "own", "description": "Old description", "config": {"features.images": "true", "features.profiles": "false"}}`,
		next: `{"description": "New description", "config": {"features.images": "false", "features.profiles": "true"}}`,
	},
	{
		in: "/1.0/projects", computed: ofProject,
		want: `{"name": "shared", "description": "", "config": {"features.storage.volumes": "False", "restricted": "0", "limits.memory": "1GB"}}`,
		next: `{"description": "", "config": {"features.storage.volumes": "False", "restricted": "1", "limits.memory": "2048MiB"}}`,
	},
	{
		in:   "/1.0/profiles",
		want: `{"name": "cpu", "description": "My profile", "config": {"limits.cpu": "2", "boot.autostart": "True"}, "devices": {}}`,
		next: `{"description": "My profile", "config": {"limits.cpu": "0-1"}, "devices": {}}`,
	},
	{
		in:   "/1.0/profiles",
		want: `{"name": "disks", "description": "", "devices": {"shared": {"type": "disk", "source": "/tmp", "path": "/tmp/shared"}}}`,
		next: `{"description": "", "devices": {"shared1": {"type": "disk", "source": "/tmp", "path": "/tmp/shared1"},
			"shared2": {"type": "disk", "source": "/tmp2", "path": "/tmp/shared2"}}}`,
	},
	{
		in: "/1.0/profiles", query: "?project=plain",
		want: `{"name": "foo", "description": "", "devices": {"foo": {"type": "nic", "nictype": "bridged", "parent": "lo"}}}`,
	},
	{
		in: "/1.0/storage-pools", computed: ofDir,
		want: `{"name": "simple", "driver": "dir", "description": ""}`,
	},
	{
		in: "/1.0/storage-pools", computed: ofDir,
		want: `{"name": "pool", "driver": "dir", "description": "", "config": {"rsync.compression": "False", "rsync.bwlimit": "10MB", "user.a": "1"}}`,
		next: `{"description": "Disks", "config": {"rsync.compression": "true", "volume.security.unmapped": "True"}}`,
	},
	{
		in: "/1.0/storage-pools", computed: ofDir,
		want: `{"name": "defaults", "driver": "dir", "description": "", "config": {"volume.snapshots.expiry": "3d", "volume.security.unmapped": "True"}}`,
	},
	{
		// The provider does not show keys of a volume that its pool has as defaults.
		in: "/1.0/storage-pools/defaults/volumes/custom", computed: ofVolume + " snapshots.expiry security.unmapped",
		want: `{"name": "inherits", "type": "custom", "content_type": "filesystem", "description": ""}`,
		next: `{"description": "", "config": {"snapshots.expiry": "4d"}}`,
	},
	{
		in: "/1.0/storage-pools", query: "?project=shared", computed: ofDir,
		want: `{"name": "ofproject", "driver": "dir", "description": ""}`,
	},
	{
		in: "/1.0/storage-pools/pool/volumes/custom", computed: ofVolume,
		want: `{"name": "data", "type": "custom", "content_type": "filesystem", "description": ""}`,
		next: `{"description": "Data", "config": {"user.a": "1", "snapshots.schedule": "@daily"}}`,
	},
	{
		in: "/1.0/storage-pools/pool/volumes/custom", computed: ofVolume,
		want: `{"name": "disk", "type": "custom", "content_type": "block", "description": "", "config": {"size": "1MB"}}`,
		next: `{"description": "", "config": {"size": "2MB"}}`,
	},
	{
		in: "/1.0/storage-pools/pool/volumes/custom", query: "?project=shared", computed: ofVolume,
		want: `{"name": "ofproject", "type": "custom", "content_type": "filesystem", "description": ""}`,
	},
}

// withRoot are resources for which a server needs root.
var withRoot = []resource{
	{
		in: "/1.0/storage-pools", computed: ofBtrfs,
		want: `{"name": "loop", "driver": "btrfs", "description": "", "config": {"size": "128MiB"}}`,
		next: `{"description": "", "config": {"size": "300MB"}}`,
	},
	{
		in: "/1.0/networks", computed: ofNetwork,
		want: `{"name": "eth1", "description": ""}`, source: `{"type": ""}`,
		next: `{"description": "My network", "config": {"ipv4.address": "10.150.19.1/24", "ipv6.address": "fd42:474b:622d:259d::1/64"}}`,
	},
	{
		in: "/1.0/networks", computed: ofNetwork,
		want: `{"name": "eth2", "type": "bridge", "description": "My network", "config": {"ipv4.address": "10.150.20.1/24", "ipv4.nat": "True",
			"ipv6.address": "none", "bridge.hwaddr": "10:66:6A:00:00:01"}}`,
		next: `{"description": "My network", "config": {"ipv4.address": "10.150.21.1/24", "ipv4.nat": "False", "ipv6.address": "none"}}`,
	},
	{
		in: "/1.0/networks", computed: ofNetwork,
		want: `{"name": "mac", "type": "macvlan", "description": "", "config": {"parent": "eth2"}}`,
	},
	{
		in:   "/1.0/profiles",
		want: `{"name": "attached", "description": "", "devices": {"eth0": {"type": "nic", "network": "eth1"}, "eth1": {"type": "nic", "nictype": "bridged", "parent": "eth2"}}}`,
	},
}

func TestAPlanComesToRest(t *testing.T) {
	t.Parallel()
	plan := append([]resource{trustedClient(t)}, anywhere...)
	if ownnet.Inside() {
		plan = append(plan, withRoot...)
	} else {
		t.Log("without root there are no networks and no loop devices")
	}
	startServers(t, "one")[0].carryOut(plan)
}

// trustedClient is the resource of a new client certificate.
func trustedClient(t *testing.T) resource {
	t.Helper()
	der := certificate(t).Certificate[0]
	text, err := json.Marshal(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
	if err != nil {
		t.Fatal(err)
	}
	return resource{
		in: "/1.0/certificates", at: fmt.Sprintf("/1.0/certificates/%x", sha256.Sum256(der)),
		want:   `{"name": "ci", "type": "client", "restricted": false, "projects": [], "description": ""}`,
		source: fmt.Sprintf(`{"certificate": %q, "token": false}`, base64.StdEncoding.EncodeToString(der)),
		next:   fmt.Sprintf(`{"name": "build", "type": "client", "restricted": true, "projects": ["default"], "description": "CI", "certificate": %s}`, text),
	}
}

// TestServerSettings: the provider sends all settings back with its own among them, and gives those that it no longer
// has an empty value.
func TestServerSettings(t *testing.T) {
	t.Parallel()
	s := startServers(t, "one")[0]
	s.must(http.MethodPatch, "/1.0", object{"config": object{"user.before": "1"}}, "")
	for _, step := range []struct{ send, want map[string]any }{
		{map[string]any{"user.a": "1", "user.b": "2"}, map[string]any{"user.before": "1", "user.a": "1", "user.b": "2"}},
		{map[string]any{"user.a": "3", "user.b": ""}, map[string]any{"user.before": "1", "user.a": "3"}},
		{map[string]any{}, map[string]any{"user.before": "1", "user.a": "3"}},
		{map[string]any{"user.a": ""}, map[string]any{"user.before": "1"}},
	} {
		s.set("/1.0", step.send)
		if got := settings(metadata(t, s.must(http.MethodGet, "/1.0", nil, ""))); !reflect.DeepEqual(got, step.want) {
			t.Errorf("after %v the server has %v, not %v", step.send, got, step.want)
		}
	}
}

// set changes settings of a server as the provider does.
func (s *server) set(path string, send map[string]any) {
	s.t.Helper()
	before := s.must(http.MethodGet, path, nil, "")
	config := settings(metadata(s.t, before))
	maps.Copy(config, send)
	s.must(http.MethodPut, path, object{"config": config}, before.ETag)
}

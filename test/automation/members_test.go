package automation

import (
	"net/http"
	"testing"

	"incusd/internal/testenv/ownnet"
)

// cluster makes a cluster of two members, n1 and n2, as roles do: by the API, with a token.
func cluster(t *testing.T) (n1, n2 *server) {
	t.Helper()
	all := startServers(t, "n1", "n2")
	n1, n2 = all[0], all[1]
	n1.must(http.MethodPatch, "/1.0", object{"config": object{"core.https_address": n1.address}}, "")
	n1.must(http.MethodPut, "/1.0/cluster", object{"enabled": true, "server_name": "n1"}, "")
	token := n1.incus("cluster", "add", "n2", "--quiet")
	n2.must(http.MethodPut, "/1.0/cluster", object{"enabled": true, "server_name": "n2", "server_address": n2.address, "cluster_token": token}, "")
	return n1, n2
}

// byMember are resources of a cluster: first the part of each member, and then the whole.
var byMember = []resource{
	{
		in: "/1.0/storage-pools", query: "?target=n1", computed: ofDir, part: true,
		want: `{"name": "local", "driver": "dir", "description": ""}`,
	},
	{
		in: "/1.0/storage-pools", query: "?target=n2", computed: ofDir, part: true,
		want: `{"name": "local", "driver": "dir", "description": ""}`,
	},
	{
		in: "/1.0/storage-pools", computed: ofDir,
		want: `{"name": "local", "driver": "dir", "description": ""}`,
	},
	{
		in: "/1.0/storage-pools/local/volumes/custom", query: "?target=n1", computed: ofVolume,
		want: `{"name": "data", "type": "custom", "content_type": "filesystem", "description": "", "location": "n1"}`,
		next: `{"description": "Data", "config": {"user.a": "1"}}`,
	},
	{
		in: "/1.0/storage-pools/local/volumes/custom", query: "?target=n2", computed: ofVolume,
		want: `{"name": "data", "type": "custom", "content_type": "filesystem", "description": "", "location": "n2"}`,
	},
	{
		in: "/1.0/cluster/groups", want: `{"name": "gpu", "description": "Old"}`,
		next: `{"description": "New", "members": []}`,
	},
}

// ofNetworkPart are the keys that the provider leaves out of what one member has of a network, because they belong to all.
const ofNetworkPart = ofNetwork + " ipv4. ipv6. user."

// networksByMember are the same for networks.
var networksByMember = []resource{
	{
		in: "/1.0/networks", query: "?target=n1", computed: ofNetworkPart, part: true,
		want: `{"name": "br0", "config": {"bridge.external_interfaces": "nosuchint"}}`, source: `{"type": "", "description": ""}`,
	},
	{
		in: "/1.0/networks", query: "?target=n2", computed: ofNetworkPart, part: true,
		want: `{"name": "br0", "config": {"bridge.external_interfaces": "nosuchint"}}`, source: `{"type": "", "description": ""}`,
	},
	{
		in: "/1.0/networks", computed: ofNetwork,
		want: `{"name": "br0", "type": "bridge", "description": "", "config": {"ipv4.address": "10.151.19.1/24", "user.a": "1"}}`,
		next: `{"description": "Bridge", "config": {"ipv4.address": "10.151.20.1/24", "ipv4.nat": "False"}}`,
	},
	{
		in: "/1.0/networks", query: "?target=n1", computed: ofNetworkPart, part: true,
		want: `{"name": "mac", "type": "macvlan", "config": {"parent": "lo"}}`, source: `{"description": ""}`,
	},
	{
		in: "/1.0/networks", query: "?target=n2", computed: ofNetworkPart, part: true,
		want: `{"name": "mac", "type": "macvlan", "config": {"parent": "lo"}}`, source: `{"description": ""}`,
	},
	{
		in: "/1.0/networks", computed: ofNetwork,
		want: `{"name": "mac", "type": "macvlan", "description": ""}`,
	},
}

func TestAPlanForMembersComesToRest(t *testing.T) {
	t.Parallel()
	n1, n2 := cluster(t)
	plan := byMember
	if ownnet.Inside() {
		plan = append(plan[:len(plan):len(plan)], networksByMember...)
	}
	n1.carryOut(plan)
	n2.carryOut(plan)
	n1.comesToRest()
	n1.madeAnywhere()
	n2.settingsOfMembers()
	n1.leavesGroup()
}

// withCommonKeys is a pool with settings of the whole cluster, which the parts of its members do not name.
var withCommonKeys = []resource{
	{
		in: "/1.0/storage-pools", query: "?target=n1", computed: ofDir, part: true,
		want: `{"name": "common", "driver": "dir", "description": ""}`,
	},
	{
		in: "/1.0/storage-pools", query: "?target=n2", computed: ofDir, part: true,
		want: `{"name": "common", "driver": "dir", "description": ""}`,
	},
	{
		in: "/1.0/storage-pools", computed: ofDir,
		want: `{"name": "common", "driver": "dir", "description": "Disks", "config": {"rsync.compression": "false", "user.a": "1"}}`,
	},
}

// comesToRest: the provider finds the settings of all in the part of each member, and takes them out there. The next run
// has to find what each resource says.
func (s *server) comesToRest() {
	s.t.Helper()
	p := s.play(withCommonKeys)
	p.create()
	for n, r := range p.plan {
		if shown, _ := p.read(r); len(r.drift(shown, p.want[n])) > 0 {
			p.put(r, object{"description": p.want[n]["description"], "config": p.want[n]["config"]})
		}
	}
	p.refresh("after the second run")
	p.destroy()
}

// madeAnywhere: the provider makes a volume without a member, and then asks only for the volume of the member that it is
// on, also to delete it.
func (s *server) madeAnywhere() {
	s.t.Helper()
	for _, target := range []string{"?target=n1", "?target=n2", ""} {
		s.must(http.MethodPost, "/1.0/storage-pools"+target, object{"name": "local", "driver": "dir"}, "")
	}
	const volumes = "/1.0/storage-pools/local/volumes/custom"
	s.must(http.MethodPost, volumes, object{"name": "free", "type": "custom"}, "")
	made := metadata(s.t, s.must(http.MethodGet, volumes+"/free", nil, ""))
	path := volumes + "/free?target=" + made["location"].(string)
	there := s.must(http.MethodGet, path, nil, "")
	s.must(http.MethodPut, path, object{"description": "Free", "config": object{}}, there.ETag)
	s.must(http.MethodDelete, path, nil, "")
	if _, err := s.ask(http.MethodGet, volumes+"/free", nil, ""); !isMissing(err) {
		s.t.Errorf("the volume is there after it was deleted: %v", err)
	}
	s.must(http.MethodDelete, "/1.0/storage-pools/local", nil, "")
}

// settingsOfMembers: settings of all members and of one go to the same path, each time together with all others.
func (s *server) settingsOfMembers() {
	s.t.Helper()
	s.set("/1.0", map[string]any{"user.all": "1"})
	s.set("/1.0?target=n1", map[string]any{"core.debug_address": ""})
	s.set("/1.0?target=n2", map[string]any{"core.metrics_authentication": "true"})
	for _, path := range []string{"/1.0", "/1.0?target=n1", "/1.0?target=n2"} {
		config := settings(metadata(s.t, s.must(http.MethodGet, path, nil, "")))
		if config["user.all"] != "1" || config["core.https_address"] == nil {
			s.t.Errorf("%s has the settings %v", path, config)
		}
	}
}

// leavesGroup: the provider puts members into a group and takes them out one by one. A group without members has null.
func (s *server) leavesGroup() {
	s.t.Helper()
	s.must(http.MethodPost, "/1.0/cluster/groups", object{"name": "gpu"}, "")
	const path = "/1.0/cluster/groups/gpu"
	for _, members := range [][]string{{"n1"}, {"n1", "n2"}, {"n2"}, nil} {
		before := s.must(http.MethodGet, path, nil, "")
		s.must(http.MethodPut, path, object{"description": "", "members": members}, before.ETag)
	}
	s.must(http.MethodDelete, path, nil, "")
}

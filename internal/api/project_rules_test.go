package api

import (
	"crypto/x509"
	"encoding/json"
	"net/http/httptest"
	"strings"
	"testing"

	"incusd/api"
)

// A change that a project's rules refuse must not reach the machine, not even for a moment.
func TestInstanceThatItsProjectRefusesLeavesTheMachineAlone(t *testing.T) {
	b := newFixture(t)
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, 201)
	b.send("POST", "/1.0/projects", `{"name":"shop","config":{"limits.disk":"10GiB","limits.memory":"1GiB"}}`, 201)
	const in = "?project=shop"
	sized := func(size, memory string) string {
		return `"config":{"limits.memory":"` + memory + `"},"devices":{"root":{"type":"disk","path":"/","pool":"local","size":"` + size + `"}}}`
	}
	create := func(size, memory string) request {
		return request{method: "POST", path: "/1.0/instances" + in, body: `{"name":"c1","source":{"type":"none"},"start":true,` + sized(size, memory)}
	}
	wantRefusal(t, b.do(create("11GiB", "1GiB")), 403, api.ProjectLimit, `Reached maximum aggregate value "10GiB" for "limits.disk" in project "shop"`)
	wantRefusal(t, b.do(create("1GiB", "2GiB")), 403, api.ProjectLimit, `Reached maximum aggregate value "1GiB" for "limits.memory" in project "shop"`)
	if op := b.through("POST", "/1.0/instances"+in, create("5GiB", "1GiB").body.(string)); op.Err != "" {
		t.Fatalf("%+v", op)
	}
	id := b.machine.Roots()[0]
	for _, change := range []string{sized("11GiB", "1GiB"), sized("5GiB", "2GiB")} {
		whole := strings.Replace(change, `{`, `{`+b.idKeys("c1"+in)+",", 1)
		if op := b.through("PUT", "/1.0/instances/c1"+in, "{"+whole); !strings.Contains(op.Err, "Reached maximum aggregate value") {
			t.Errorf("%+v", op)
		}
		wantRefusal(t, b.do(request{method: "PATCH", path: "/1.0/instances/c1" + in, body: "{" + change}), 403, api.ProjectLimit, "Reached maximum aggregate value")
	}
	if size, memory := b.machine.Size(id), b.machine.Spec(id).Limits.Memory; size != "5GiB" || memory != 1<<30 {
		t.Errorf("the container has a disk of %s, and memory of %d", size, memory)
	}
	b.send("PATCH", "/1.0/projects/shop", `{"config":{"limits.instances":"1"}}`, 200)
	remote := `{"name":"c2","source":{"type":"image","alias":"x","server":"https://images.example","protocol":"ftp"}}` // which is asked by nobody, whatever happens here
	wantRefusal(t, b.do(request{method: "POST", path: "/1.0/instances" + in, body: remote}), 403, api.ProjectLimit, `Reached maximum number of instances in project "shop"`)
	use := get[api.ProjectState](b, "/1.0/projects/shop/state").Resources
	for resource, want := range map[string]int64{"instances": 1, "containers": 1, "disk": 5 << 30, "memory": 1 << 30, "cpu": 0, "virtual-machines": 0} {
		if use[resource].Usage != want {
			t.Errorf("%s: %+v, want %d", resource, use[resource], want)
		}
	}
}

// restrictions has, for each key that restricts containers, what its default forbids. With the key set to allows, it is
// allowed.
var restrictions = []struct{ key, allows, config, device, text string }{
	{"restricted.containers.nesting", "allow", `"security.nesting":"true"`, "", "Container nesting is forbidden"},
	{"restricted.containers.privilege", "allow", `"security.privileged":"true"`, "", "Privileged containers are forbidden"},
	{"restricted.containers.lowlevel", "allow", `"raw.lxc":"lxc.tty.max = 1"`, "", "Use of low-level config"},
	{"restricted.containers.lowlevel", "allow", `"linux.kernel_modules":"dummy"`, "", "Use of low-level config"},
	{"restricted.containers.interception", "allow", `"security.syscalls.intercept.mknod":"true"`, "", "Container syscall interception is forbidden"},
	{"restricted.containers.interception", "full", `"security.syscalls.intercept.mount":"true"`, "", "Container syscall interception is forbidden"},
	{"restricted.idmap.uid", "1000", `"raw.idmap":"uid 1000 1000"`, "", "Use of low-level config"},
	{"restricted.idmap.gid", "1000-1001", `"raw.idmap":"gid 1000 1000"`, "", "Use of low-level config"},
	{"restricted.devices.disk", "allow", "", `{"type":"disk","source":"/tmp","path":"/x"}`, "not backed by a pool"},
	{"restricted.devices.nic", "allow", "", `{"type":"nic","nictype":"bridged","parent":"br0"}`, "Only managed network devices are allowed"},
	{"restricted.networks.access", "br0,br1", "", `{"type":"nic","network":"br1"}`, "Network not allowed in project"},
	{"restricted.storage-pools.access", "local,gold", "", `{"type":"disk","pool":"gold","source":"v","path":"/x","required":"false"}`, "is not accessible from this project"},
	{"restricted.devices.unix-char", "allow", "", `{"type":"unix-char","path":"/dev/null"}`, "Unix character devices are forbidden"},
	{"restricted.devices.unix-block", "allow", "", `{"type":"unix-block","path":"/dev/vda"}`, "Unix block devices are forbidden"},
	{"restricted.devices.unix-hotplug", "allow", "", `{"type":"unix-hotplug","vendorid":"0000"}`, "Unix hotplug devices are forbidden"},
	{"restricted.devices.gpu", "allow", "", `{"type":"gpu"}`, "GPU devices are forbidden"},
	{"restricted.devices.usb", "allow", "", `{"type":"usb","vendorid":"0000"}`, "USB devices are forbidden"},
	{"restricted.devices.pci", "allow", "", `{"type":"pci","address":"00:01.0"}`, "PCI devices are forbidden"},
	{"restricted.devices.proxy", "allow", "", `{"type":"proxy","listen":"tcp:127.0.0.1:80","connect":"tcp:127.0.0.1:80"}`, "Proxy devices are forbidden"},
	{"restricted.devices.infiniband", "allow", "", `{"type":"infiniband","nictype":"physical","parent":"ib0"}`, "Infiniband devices are forbidden"},
}

// Each way by which a tenant could give a container something is refused what the project's restrictions forbid.
//
//test:norace
func TestRestrictionsHoldByEveryWay(t *testing.T) {
	b := newFixture(t)
	for _, pool := range []string{"local", "gold"} {
		b.send("POST", "/1.0/storage-pools", `{"name":"`+pool+`","driver":"dir"}`, 201)
	}
	for _, network := range []string{"br0", "br1"} {
		b.send("POST", "/1.0/networks", `{"name":"`+network+`"}`, 201)
	}
	const rules = `{"config":{"features.images":"true","features.profiles":"true","features.storage.buckets":"true","features.storage.volumes":"true","restricted":"true","restricted.networks.access":"br0","restricted.storage-pools.access":"local"`
	b.send("POST", "/1.0/projects", `{"name":"shop",`+rules[1:]+`}}`, 201)
	tenant := b.trustClient(true, "shop")
	const root = `"root":{"type":"disk","path":"/","pool":"local"}`
	with := func(config, device string) string {
		if device != "" {
			device = `,"extra":` + device
		}
		return `"config":{` + config + `},"devices":{` + root + device + `}}`
	}
	ask := func(method, path, body string) string {
		t.Helper()
		w := b.do(request{method: method, path: path + "?project=shop", body: body, cert: tenant})
		if w.Code != 202 {
			return w.Body.String()
		}
		op := metadata[api.Operation](t, w, 202)
		return get[api.Operation](b, "/1.0/operations/"+op.ID+"/wait").Err
	}
	done := func(method, path, body string) {
		t.Helper()
		if answer := ask(method, path, body); strings.Contains(answer, "error_code\":4") || answer != "" && answer[0] != '{' {
			t.Fatalf("%s %s: %s", method, path, answer)
		}
	}
	// put replaces an instance. A client has to send back what the daemon has noted in the configuration.
	put := func(name, config, device string) string {
		t.Helper()
		for key, value := range get[api.Instance](b, "/1.0/instances/"+name+"?project=shop").Config {
			if strings.HasPrefix(key, "volatile.") {
				noted, err := json.Marshal(value)
				if err != nil {
					t.Fatal(err)
				}
				config += `,"` + key + `":` + string(noted)
			}
		}
		return ask("PUT", "/1.0/instances/"+name, "{"+with(strings.TrimPrefix(config, ","), device))
	}
	done("POST", "/1.0/profiles", `{"name":"p"}`)
	done("POST", "/1.0/instances", `{"name":"c1","source":{"type":"none"},"profiles":["p"],"start":true,`+with("", ""))
	done("POST", "/1.0/instances", `{"name":"c2","source":{"type":"none"},`+with("", ""))
	ways := map[string]func(config, device string) string{
		"creation": func(config, device string) string {
			return ask("POST", "/1.0/instances", `{"name":"c3","source":{"type":"none"},`+with(config, device))
		},
		"copy": func(config, device string) string {
			return ask("POST", "/1.0/instances", `{"name":"c3","source":{"type":"copy","source":"c2"},`+with(config, device))
		},
		"change":           func(config, device string) string { return put("c1", config, device) },
		"change of a part": func(config, device string) string { return ask("PATCH", "/1.0/instances/c1", "{"+with(config, device)) },
		"new profile": func(config, device string) string {
			return ask("POST", "/1.0/profiles", `{"name":"q",`+with(config, device))
		},
		"profile":           func(config, device string) string { return ask("PUT", "/1.0/profiles/p", "{"+with(config, device)) },
		"part of a profile": func(config, device string) string { return ask("PATCH", "/1.0/profiles/p", "{"+with(config, device)) },
	}
	before := b.all()
	for _, r := range restrictions {
		for way, try := range ways {
			if answer := try(r.config, r.device); !strings.Contains(answer, r.text) {
				t.Errorf("%s, %s: %s, want %q", r.key, way, answer, r.text)
			}
		}
	}
	if after := b.all(); after != before {
		t.Fatalf("something has changed:\n%s\nbefore:\n%s", after, before)
	}

	// What was allowed when it was made keeps an administrator from taking the permission back.
	for _, r := range restrictions {
		b.send("PATCH", "/1.0/projects/shop", `{"config":{"`+r.key+`":"`+r.allows+`"}}`, 200)
		if failure := put("c2", r.config, r.device); failure != "" {
			t.Errorf("%s=%s: %s", r.key, r.allows, failure)
		}
		wantRefusal(t, b.do(request{method: "PUT", path: "/1.0/projects/shop", body: rules + `}}`}), 403, api.ProjectRestricted, r.text)
		if failure := put("c2", "", ""); failure != "" {
			t.Fatal(failure)
		}
		b.send("PUT", "/1.0/projects/shop", rules+`}}`, 200)
	}
}

func TestTenantChoosesTheMemberOnlyIfItsProjectAllowsThat(t *testing.T) {
	b := newCluster(t, "node1")
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, 201)
	b.send("POST", "/1.0/cluster/groups", `{"name":"far"}`, 201)
	b.send("POST", "/1.0/projects", `{"name":"open"}`, 201)
	b.send("POST", "/1.0/projects", `{"name":"shop","config":{"restricted":"true"}}`, 201)
	tenant := b.trustClient(true, "shop", "open")
	create := func(target, project string, as *x509.Certificate) *httptest.ResponseRecorder {
		body := `{"source":{"type":"none"},` + onLocal + `}`
		return b.do(request{method: "POST", path: "/1.0/instances?target=" + target + "&project=" + project, body: body, cert: as})
	}
	for _, target := range []string{"node1", "@default", "nosuch"} {
		wantRefusal(t, create(target, "shop", tenant), 403, api.NotAuthorized, "This project doesn't allow cluster member targeting")
	}
	metadata[api.Operation](t, create("node1", "open", tenant), 202)
	metadata[api.Operation](t, create("node1", "shop", nil), 202)
	b.send("PATCH", "/1.0/projects/shop", `{"config":{"restricted.cluster.target":"allow"}}`, 200)
	metadata[api.Operation](t, create("node1", "shop", tenant), 202)
	b.send("PATCH", "/1.0/projects/shop", `{"config":{"restricted.cluster.groups":"far"}}`, 200)
	wantRefusal(t, create("node1", "shop", tenant), 403, api.NotAuthorized, `Project isn't allowed to use this cluster member: "node1"`)
	wantRefusal(t, create("@default", "shop", nil), 403, api.NotAuthorized, `Project isn't allowed to use this cluster group: "default"`)
}

func TestProfileSaysWhichInstancesHaveIt(t *testing.T) {
	b := newFixture(t)
	b.inEachProject()
	for name, project := range map[string]string{"a": "default", "b": "lean", "c": "web"} {
		if op := b.through("POST", "/1.0/instances?project="+project, `{"name":"`+name+`","source":{"type":"none"},"profiles":["p"],`+onLocal+`}`); op.Err != "" {
			t.Fatal(op.Err)
		}
	}
	for path, want := range map[string]string{
		"/1.0/profiles/p":             "/1.0/instances/a /1.0/instances/b?project=lean", // lean has the profiles of the default project
		"/1.0/profiles/p?project=web": "/1.0/instances/c?project=web",
	} {
		if got := strings.Join(get[api.Profile](b, path).UsedBy, " "); got != want {
			t.Errorf("%s: %s, want %s", path, got, want)
		}
	}
	lean := b.trustClient(true, "lean")
	w := b.do(request{method: "GET", path: "/1.0/profiles?recursion=1&project=lean", cert: lean})
	for _, p := range metadata[[]api.Profile](t, w, 200) {
		if got := strings.Join(p.UsedBy, " "); p.Name == "p" && got != "/1.0/instances/b?project=lean" {
			t.Errorf("a tenant sees that %s has it", got)
		}
	}
}

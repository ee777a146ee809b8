package automation

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"testing"

	"incusd/api"
	"incusd/client"
	"incusd/internal/testenv/ownnet"
)

// A task is one of an Ansible playbook.
type task struct {
	module, in string
	// params are what the playbook says, as JSON, and later those of a changed playbook.
	params, later string
	// body returns what the module writes to change something, from what is there and the parameters. It may add to the
	// parameters what the module does not compare.
	body func(old, params object) object
}

var tasks = []task{
	{
		module: "lxd_project", in: "/1.0/projects", body: onlyParams,
		params: `{"name": "web", "description": "Web", "config": {"features.images": "false", "features.profiles": "true", "features.storage.buckets": "true",
			"features.storage.volumes": "true", "limits.instances": "5"}}`,
		later: `{"name": "web", "description": "Web", "config": {"features.images": "false", "features.profiles": "true", "features.storage.buckets": "true",
			"features.storage.volumes": "true", "user.owner": "ops"}}`,
	},
	{
		module: "lxd_profile", in: "/1.0/profiles", body: wholeAnswer,
		params: `{"name": "base", "description": "Base", "config": {"limits.memory": "128MB", "user.user-data": "#cloud-config\npackages: [a]\n"},
			"devices": {"eth0": {"type": "nic", "nictype": "bridged", "parent": "lo", "name": "eth0"}}}`,
		later: `{"name": "base", "description": "Base", "config": {"boot.autostart": "true"}, "devices": {}}`,
	},
	{
		module: "lxd_container", in: "/1.0/instances", body: whatItHas,
		params: `{"name": "c1", "architecture": "` + architecture + `", "ephemeral": false, "profiles": ["default"], "config": {"user.a": "1"},
			"devices": {"tmp": {"type": "disk", "source": "/tmp", "path": "/mnt"}}, "source": {"type": "image", "alias": "tiny"}}`,
		later: `{"name": "c1", "profiles": ["default"], "config": {"user.a": "2"}}`,
	},
}

// TestASecondRunOfAPlaybookChangesNothing runs each task twice, then with other parameters twice, and removes what it made
// twice. Each time the second run has nothing to do.
func TestASecondRunOfAPlaybookChangesNothing(t *testing.T) {
	t.Parallel()
	s := startServers(t, "one")[0]
	s.done(http.MethodGet, "/1.0/instances?project=", nil) // so lxd_container finds out which paths a server has
	containers := ownnet.Inside() && s.hasImage()
	for _, task := range tasks {
		if task.module == "lxd_container" && !containers {
			t.Log("containers need root, LXC and busybox")
			continue
		}
		for _, params := range []string{task.params, task.later} {
			for _, want := range []bool{true, false} {
				if changed := s.present(task, parse(t, params)); changed != want {
					t.Errorf("%s with %s: changed is %v", task.module, params, changed)
				}
			}
		}
		for _, want := range []bool{true, false} {
			if changed := s.absent(task); changed != want {
				t.Errorf("%s with state=absent: changed is %v", task.module, changed)
			}
		}
	}
}

// do sends a request as the modules do: one without a body has null, and the end of an operation is asked for at its path.
func (s *server) do(method, path string, body any) (*client.Reply, error) {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	if body == nil {
		body = json.RawMessage("null")
	}
	reply, err := s.Query(ctx, method, path, body, "")
	if err != nil || reply.Type != api.AsyncResponse {
		return reply, err
	}
	if reply, err = s.Query(ctx, http.MethodGet, reply.Response.Operation+"/wait", json.RawMessage("null"), ""); err != nil {
		return nil, err
	}
	if ended := metadata(s.t, reply); ended["status"] != "Success" {
		return nil, fmt.Errorf("the operation has ended as %v", ended)
	}
	return reply, nil
}

func (s *server) done(method, path string, body any) {
	s.t.Helper()
	if _, err := s.do(method, path, body); err != nil {
		s.t.Fatalf("%s %s: %v", method, path, err)
	}
}

// present does what a module does for state=present or state=started, and reports whether it changed anything.
func (s *server) present(task task, params object) (changed bool) {
	s.t.Helper()
	path := task.in + "/" + params["name"].(string)
	reply, err := s.do(http.MethodGet, path, nil)
	if isMissing(err) {
		s.done(http.MethodPost, task.in, params)
		s.power(task, path, "start")
		return true
	} else if err != nil {
		s.t.Fatalf("GET %s: %v", path, err)
	}
	old := metadata(s.t, reply)
	body := task.body(old, params)
	different := func(field string) bool {
		value, named := params[field]
		return named && !reflect.DeepEqual(old[field], value)
	}
	if !slices.ContainsFunc([]string{"architecture", "config", "description", "devices", "ephemeral", "profiles"}, different) {
		return false
	}
	s.done(http.MethodPut, path, body)
	return true
}

// onlyParams is what lxd_project writes.
func onlyParams(_, params object) object { return params }

// wholeAnswer is what lxd_profile writes: the answer that it has read, envelope and all, with the parameters beside it.
func wholeAnswer(old, params object) object {
	body := object{"type": "sync", "status": "Success", "status_code": 200, "operation": "", "error_code": 0, "error": "", "metadata": old}
	maps.Copy(body, params)
	return body
}

// whatItHas is what lxd_container writes: all that the container has, where only the named keys are changed.
func whatItHas(old, params object) object {
	config := maps.Clone(old["config"].(map[string]any))
	maps.Copy(config, params["config"].(map[string]any))
	params["config"] = config
	body := object{}
	for _, field := range []string{"architecture", "config", "devices", "ephemeral", "profiles"} {
		body[field] = old[field]
	}
	maps.Copy(body, params)
	return body
}

// power starts or stops a container; other things have no power.
func (s *server) power(task task, path, action string) {
	s.t.Helper()
	if task.module == "lxd_container" {
		s.done(http.MethodPut, path+"/state", object{"action": action, "timeout": 30, "force": action == "stop"})
	}
}

// absent does what a module does for state=absent.
func (s *server) absent(task task) (changed bool) {
	s.t.Helper()
	path := task.in + "/" + parse(s.t, task.params)["name"].(string)
	if _, err := s.do(http.MethodGet, path, nil); isMissing(err) {
		return false
	} else if err != nil {
		s.t.Fatalf("GET %s: %v", path, err)
	}
	s.power(task, path, "stop")
	s.done(http.MethodDelete, path, nil)
	return true
}

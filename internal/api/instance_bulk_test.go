package api

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"incusd/api"
)

func TestBulkStateChangeSkipsInapplicableInstances(t *testing.T) {
	b := newFixture(t)
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, http.StatusCreated)
	b.instance("c1", true)
	b.instance("c2", true)
	b.instance("c3", false)
	for _, step := range []struct{ action, status, resources string }{
		{"freeze", "c1 Frozen, c2 Frozen, c3 Stopped", "c1 c2"},
		{"unfreeze", "c1 Running, c2 Running, c3 Stopped", "c1 c2"},
		{"start", "c1 Running, c2 Running, c3 Running", "c3"},
		{"start", "c1 Running, c2 Running, c3 Running", ""},
		{"stop", "c1 Stopped, c2 Stopped, c3 Stopped", "c1 c2 c3"},
	} {
		op := b.through("PUT", "/1.0/instances", `{"state":{"action":"`+step.action+`"}}`)
		var about, status []string
		for _, url := range op.Resources["instances"] {
			about = append(about, strings.TrimPrefix(url, "/1.0/instances/"))
		}
		for _, i := range get[[]api.Instance](b, "/1.0/instances?recursion=1") {
			status = append(status, i.Name+" "+i.Status)
		}
		slices.Sort(about)
		if op.Err != "" || strings.Join(about, " ") != step.resources || strings.Join(status, ", ") != step.status {
			t.Errorf("%s: %+v, then %v", step.action, op, status)
		}
	}
	b.send("PATCH", "/1.0/instances/c2", `{"config":{"security.protection.start":"true"}}`, http.StatusOK)
	op := b.through("PUT", "/1.0/instances", `{"state":{"action":"start"}}`)
	if op.Err != "The following instances failed to update state:\n - Instance: c2: Instance has startup protection enabled\n" || op.StatusCode != api.Failure {
		t.Errorf("%+v", op)
	}
	for body, text := range map[string]string{`{"state":{"action":"jump"}}`: "Unknown action: 'jump'", `{}`: "The request has no state"} {
		wantRefusal(t, b.do(request{method: "PUT", path: "/1.0/instances", body: body}), http.StatusBadRequest, api.BadRequest, text)
	}
}

func TestInstanceTypeSetsLimits(t *testing.T) {
	b := newFixture(t)
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, http.StatusCreated)
	b.send("PATCH", "/1.0/profiles/default", `{`+onLocal+`}`, http.StatusOK)
	op := b.through("POST", "/1.0/instances", `{"name":"c1","source":{"type":"none"},"instance_type":"c1.5-m0.5-d10","config":{"limits.cpu":"4"}}`)
	i := get[api.Instance](b, "/1.0/instances/c1")
	if op.Err != "" || i.Config["limits.cpu"] != "4" || i.Config["limits.cpu.allowance"] != "75%" || i.Config["limits.memory"] != "512MiB" || i.Devices["root"]["size"] != "10240MiB" {
		t.Errorf("%+v, %+v", op, i)
	}
	for kind, text := range map[string]string{"t2.nope": "Provided instance type doesn't exist: t2.nope", "c2-mx": "Bad custom instance type: c2-mx", "c0": "Bad custom instance type: c0"} {
		body := `{"name":"c2","source":{"type":"none"},"instance_type":"` + kind + `"}`
		wantRefusal(t, b.do(request{method: "POST", path: "/1.0/instances", body: body}), http.StatusBadRequest, api.BadRequest, text)
	}
}

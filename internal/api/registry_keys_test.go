package api

import (
	"encoding/json"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/config/schema"
)

func TestRegistryPasswordIsNeverReadBack(t *testing.T) {
	b := newFixture(t)
	const path, key = "/1.0/projects/shop", "images.registry.hub.password"
	stored := func() api.Secret {
		p, _ := b.store.Local().Project("shop")
		return schema.Registries(p.Config)[0].Password
	}
	b.send("POST", "/1.0/projects", `{"name":"shop","config":{"images.registry.hub.server":"https://r.example","`+key+`":"hunter2"}}`, 201)
	if shown := get[api.Project](b, path).Config[key]; shown != "true" {
		t.Errorf("the password is shown as %q", shown)
	}
	for _, url := range []string{path, "/1.0/projects?recursion=1"} {
		if body := b.do(request{method: "GET", path: url}).Body.String(); strings.Contains(body, "hunter2") {
			t.Errorf("%s: %s", url, body)
		}
	}
	b.send("PUT", path, string(get[json.RawMessage](b, path)), 200)
	b.send("PATCH", path, `{"config":{"images.registry.hub.username":"me"}}`, 200)
	if stored() != "hunter2" {
		t.Error("writing the project back has changed the password")
	}
	for _, config := range []string{
		`"images.registry.hub.server":"https://me:hunter2@r.example"`, `"images.registry.hub.server":"http://r.example"`,
		`"images.registry.hub.pasword":"hunter2"`, `"images.registry.password":"hunter2"`, `"images.registry.other.password":"true"`,
		`"images.registry.hub.certificate":"hunter2"`,
	} {
		if w := b.do(request{method: "PATCH", path: path, body: `{"config":{` + config + `}}`}); w.Code != 400 || strings.Contains(w.Body.String(), "hunter2") {
			t.Errorf("%s: %d %s", config, w.Code, w.Body)
		}
	}
	for _, password := range []api.Secret{"another", ""} {
		if b.send("PATCH", path, `{"config":{"`+key+`":"`+string(password)+`"}}`, 200); stored() != password {
			t.Errorf("the password is not %q", string(password))
		}
	}
}

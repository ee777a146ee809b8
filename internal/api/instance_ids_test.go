package api

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/workload/instances/idmap"
)

// idKeys returns the keys of an instance that a client must send back, as a part of a JSON object.
func (b *fixture) idKeys(name string) string {
	if b.do(request{method: "GET", path: "/1.0/instances/" + name}).Code != 200 {
		return ""
	}
	keys := map[string]string{}
	for key, value := range get[api.Instance](b, "/1.0/instances/"+name).Config {
		if strings.HasPrefix(key, "volatile.") && strings.Contains(key, "idmap") {
			keys[key] = value
		}
	}
	text, err := json.Marshal(keys)
	if err != nil {
		b.t.Fatal(err)
	}
	return strings.Trim(string(text), "{}")
}

func TestInstanceKeepsItsIDMap(t *testing.T) {
	b := newFixture(t)
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, 201)
	create := func(name, config string) api.ConfigMap {
		t.Helper()
		if op := b.through("POST", "/1.0/instances", `{"name":"`+name+`","start":true,"source":{"type":"none"},"config":{`+config+`},`+onLocal+`}`); op.Err != "" {
			t.Fatal(op.Err)
		}
		return get[api.Instance](b, "/1.0/instances/"+name).Config
	}
	usual := create("usual", `"volatile.idmap.next":"[]"`)
	const all = `[{"Isuid":true,"Isgid":false,"Hostid":1000000,"Nsid":0,"Maprange":1000000000},{"Isuid":false,"Isgid":true,"Hostid":1000000,"Nsid":0,"Maprange":1000000000}]`
	for key, want := range map[string]string{
		"volatile.idmap.base": "0", "volatile.idmap.next": all, "volatile.idmap.current": all, "volatile.last_state.idmap": "[]",
	} {
		if usual[key] != want {
			t.Errorf("%s is %s, expected %s", key, usual[key], want)
		}
	}
	op := b.through("PUT", "/1.0/instances/usual", `{"config":{"user.a":"b"},`+onLocal+`}`)
	if op.Err != "Volatile idmap keys can't be deleted by the user" {
		t.Errorf("a change that leaves the keys out: %q", op.Err)
	}
	for body, text := range map[string]string{
		`{"config":{"limits.nope":"1"}}`: "Invalid config: Unknown configuration key: limits.nope", `{"config":{"limits.memory":"0"}}`: "Memory limit can't be 0",
		`{"config":{"raw.idmap":"both 1 0\nboth 1 1"}}`: "Failed to get ID map: Invalid ID map",
	} {
		if w := b.do(request{method: "PATCH", path: "/1.0/instances/usual", body: body}); w.Code != 400 || !strings.Contains(w.Body.String(), text) {
			t.Errorf("%s: %d %s, expected %q", body, w.Code, w.Body, text)
		}
	}
	one, two := create("one", `"security.idmap.isolated":"true"`), create("two", `"security.idmap.isolated":"true"`)
	first, second := fmt.Sprint(idmap.IsolatedRange().Base), fmt.Sprint(idmap.IsolatedRange().Base+65536)
	if one["volatile.idmap.base"] != first || two["volatile.idmap.base"] != second {
		t.Errorf("isolated containers begin at %s and %s", one["volatile.idmap.base"], two["volatile.idmap.base"])
	}
	b.send("PATCH", "/1.0/instances/two", `{"config":{"volatile.idmap.base":"`+first+`","security.idmap.size":"70000"}}`, 200)
	if now := get[api.Instance](b, "/1.0/instances/two").Config; now["volatile.idmap.base"] != second || !strings.Contains(now["volatile.idmap.next"], `"Maprange":70000}`) {
		t.Errorf("after a change it has %v", now)
	}
}

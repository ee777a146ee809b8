package api

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/server/operations"
	"incusd/internal/state"

	"context"
)

// neighbours makes the project "theirs" with an instance, an image and an operation that "web" must not learn of. All
// their names and texts have "secret" in them.
func (b *fixture) neighbours() {
	b.t.Helper()
	b.inEachProject()
	b.send("POST", "/1.0/projects", `{"name":"theirs"}`, 201)
	for _, project := range []string{"theirs", "web"} {
		name := map[string]string{"theirs": "secret", "web": "own"}[project]
		body := `{"name":"` + name + `","description":"` + name + `","source":{"type":"none"},"start":true,"config":{"user.a":"` + name + `"},` + onLocal + `}`
		if op := b.through("POST", "/1.0/instances?project="+project, body); op.Err != "" {
			b.t.Fatal(op.Err)
		}
	}
	b.mustPropose(state.KindImageCreate, state.ImageCreate{
		Image:   state.Image{Project: "theirs", Fingerprint: strings.Repeat("5ec", 21) + "1", Architecture: "x86_64", Size: 1, Properties: map[string]string{"os": "secret"}},
		Aliases: []state.ImageAlias{{Name: "secret"}}, MemberID: b.store.id,
	})
}

//test:norace
func TestTenantLearnsNothingOfOthersByAnyRoute(t *testing.T) {
	calls := uses(t)
	calls["POST /1.0/images"] = useOf{body: `{"source":{"type":"instance","name":"secret"}}`}
	for _, route := range Routes() {
		name := route.Method + " " + route.Path
		if route.Who&RestrictedClient == 0 || name == "GET /1.0/events" {
			continue
		}
		t.Run(name, func(t *testing.T) {
			b := newFixture(t)
			b.neighbours()
			tenant := b.trustClient(true, "web")
			theirs := slices.DeleteFunc(get[map[string][]api.Operation](b, "/1.0/operations?recursion=1&all-projects=true")["success"], func(op api.Operation) bool { return projectOf(op) != "theirs" })
			names := strings.NewReplacer("{fingerprint}", strings.Repeat("5ec", 21)+"1", "{id}", theirs[0].ID, "{type}", "custom", "{name:.+}", "secret", "{name}", "secret", "{volume}", "secret")
			before := b.all()
			for _, query := range []string{"project=web", "project=theirs", "", "all-projects=true", "project=web&recursion=2", "project=web&filter=config.user.a+eq+secret"} {
				path := names.Replace(route.Path) + "?path=/&" + query
				w := b.do(request{method: route.Method, path: path, body: calls[name].body, cert: tenant})
				answer := strings.ReplaceAll(w.Body.String(), `\"secret\"`, "") // a refusal may repeat the name that it was asked for
				for _, word := range []string{`"secret`, "/secret", `theirs"`, "=theirs", theirs[0].ID} {
					if strings.Contains(answer, word) && !strings.Contains(query, "theirs") {
						t.Errorf("?%s: %d %s has %q", query, w.Code, answer, word)
					}
				}
				if strings.Contains(query, "theirs") && w.Code < 400 && strings.Contains(path, "secret") {
					t.Errorf("?%s: %d %s", query, w.Code, answer)
				}
			}
			if after := b.all(); after != before && !strings.HasPrefix(name, "POST") && name != "PUT /1.0/instances" {
				t.Errorf("something has changed:\n%s\nbefore:\n%s", after, before)
			}
		})
	}
}

// An instance can be made of nothing that belongs to another project.
func TestTenantTakesNothingFromOthers(t *testing.T) {
	b := newFixture(t)
	b.neighbours()
	tenant := b.trustClient(true, "web")
	secret := strings.Repeat("5ec", 21) + "1"
	for _, source := range []string{
		`{"type":"image","fingerprint":"` + secret + `"}`, `{"type":"image","fingerprint":"5ec5"}`, `{"type":"image","alias":"secret"}`, `{"type":"image","properties":{"os":"secret"}}`,
		`{"type":"image","alias":"secret","project":"theirs"}`, `{"type":"copy","source":"secret"}`, `{"type":"copy","source":"secret","project":"theirs"}`,
	} {
		for path, body := range map[string]string{
			"/1.0/instances": `{"name":"mine","source":` + source + `,` + onLocal + `}`, "/1.0/instances/own/rebuild": `{"source":` + source + `}`,
		} {
			w := b.do(request{method: "POST", path: path + "?project=web", body: body, cert: tenant})
			if w.Code == http.StatusAccepted {
				op := metadata[api.Operation](t, w, 202)
				op = get[api.Operation](b, "/1.0/operations/"+op.ID+"/wait")
				if op.Err == "" {
					t.Errorf("%s of %s: %+v", path, source, op)
				}
			}
		}
	}
	if left := b.store.view().Instances("web"); len(left) != 1 {
		t.Errorf("there are %v", left)
	}
}

// What a member says about itself when something fails is not for tenants.
func TestTenantIsNotToldWhereOnTheMachineAnOperationHasFailed(t *testing.T) {
	b := newFixture(t)
	b.neighbours()
	tenant := b.trustClient(true, "web")
	about := map[string][]string{"instances": {"/1.0/instances/own?project=web"}}
	for _, fails := range []struct {
		err  error
		want string
	}{
		{errors.New("mkdir /var/lib/incus/x: no space left on device"), "mkdir …: no space left on device"},
		{api.Errorf(api.BadRequest, "Missing source path /srv/x"), "Missing source path /srv/x"},
	} {
		op, err := b.server.cfg.Operations.RunIn("web", "Starting instance", about, false, func(context.Context, *operations.Op) error { return fails.err })
		if err != nil {
			t.Fatal(err)
		}
		id := op.API().ID
		get[api.Operation](b, "/1.0/operations/"+id+"/wait")
		for _, path := range []string{"/1.0/operations/" + id, "/1.0/operations/" + id + "/wait"} {
			if got := metadata[api.Operation](t, b.do(request{method: "GET", path: path + "?project=web", cert: tenant}), 200); got.Err != fails.want {
				t.Errorf("%s: %s, want %s", path, got.Err, fails.want)
			}
		}
		list := b.do(request{method: "GET", path: "/1.0/operations?recursion=1&project=web", cert: tenant}).Body.String()
		if !strings.Contains(list, cmp.Or(fails.want, "?")) || strings.Contains(list, "/var/lib") {
			t.Errorf("the list has %s", list)
		}
		got := get[api.Operation](b, "/1.0/operations/"+id)
		if got.Err != fails.err.Error() {
			t.Errorf("an administrator is told %s", got.Err)
		}
		data, err := json.Marshal(got)
		if err != nil {
			t.Fatal(err)
		}
		client := caller{kind: RestrictedClient}
		if heard := client.maskEvent(api.Event{Type: api.EventOperation, Metadata: data}); !strings.Contains(string(heard.Metadata), fails.want) {
			t.Errorf("the event has %s", heard.Metadata)
		}
	}
}

package overload

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"incusd/api"
	daemonapi "incusd/internal/api"
	"incusd/internal/base/collect"
)

const (
	jsonType = "application/json"
	refusal  = "too much data"
)

// A shape has the arguments of repeated.
type shape struct{ text, item string }

// largest returns nearly the largest body of the shape that has at most size bytes, and that the daemon admits to a handler.
func (s shape) largest(size int) []byte {
	const sample = 20
	longest := strings.ReplaceAll(s.item, "#", "999999")
	each := (daemonapi.BodyMemory(repeated(s.text, longest, 2*sample)) - daemonapi.BodyMemory(repeated(s.text, longest, sample))) / sample
	n := min(int(daemonapi.MaxBodyMemory/each), size/len(longest))
	return repeated(s.text, s.item, n*99/100)
}

// shapesOf returns a shape for each list and map in a schema, and for its descriptions. text has the enclosing values.
func shapesOf(schema *openapi3.Schema, text string) (shapes []shape) {
	within := func(value string) string { return strings.Replace(text, "@", value, 1) }
	for _, part := range slices.Concat(schema.AllOf, schema.OneOf, schema.AnyOf) {
		shapes = append(shapes, shapesOf(part.Value, text)...)
	}
	if schema.Items != nil {
		shapes = append(shapes, shape{within("[@]"), smallest(schema.Items.Value) + ","})
	}
	if values := schema.AdditionalProperties.Schema; values != nil {
		shapes = append(shapes, shape{within("{@}"), `"user.#":` + smallest(values.Value) + ","})
	}
	name := ""
	if schema.Properties["name"] != nil && text == "@" {
		name = `"name":"` + existing + `",`
	}
	for _, field := range slices.Sorted(maps.Keys(schema.Properties)) {
		inner := within(fmt.Sprintf("{%s%q:@}", name, field))
		shapes = append(shapes, shapesOf(schema.Properties[field].Value, inner)...)
		if text == "@" && slices.Contains([]string{"name", "description", "action"}, field) {
			shapes = append(shapes, shape{strings.Replace(inner, "@", `"@"`, 1), "x"})
		}
	}
	return shapes
}

func smallest(schema *openapi3.Schema) string {
	if schema.Type.Includes("string") {
		return `"a"`
	}
	return "{}"
}

func (d *daemon) createObjects() {
	for _, kind := range []string{"project", "profile", "network acl", "network address-set", "cluster group"} {
		d.Incus(append(strings.Fields(kind), "create", existing)...)
	}
	d.Incus("storage", "volume", "create", existing, existing)
	d.Incus("storage", "volume", "snapshot", "create", existing, existing, existing)
	if _, err := d.Try(d.T.Context(), "create", "--empty", existing, "--storage", existing); err != nil {
		d.T.Logf("the routes of an instance find none: %v", err)
		return
	}
	d.Incus("snapshot", "create", existing, existing)
}

// The routes come from the daemon's table, and the bodies from their schemas, so a new route needs no entry here.
//
//test:long
func TestRoutesSurviveTheirMostExpensiveBodies(t *testing.T) {
	selected := regexp.MustCompile(cmp.Or(os.Getenv("OVERLOAD_ROUTES"), `^POST /1.0/(network-acls|images|instances)$`))
	document, err := openapi3.NewLoader().LoadFromFile("../../docs/reference/openapi.yaml")
	if err != nil {
		t.Fatal(err)
	}
	d := start(t)
	d.createObjects()
	for _, route := range daemonapi.Routes() {
		path := regexp.MustCompile(`:[^}]*`).ReplaceAllString(route.Path, "")
		item := document.Paths.Find(path)
		if !selected.MatchString(route.String()) || item == nil || route.Who&daemonapi.UnixSocket == 0 {
			continue
		}
		operation := item.GetOperation(route.Method)
		if operation == nil || operation.RequestBody == nil || operation.RequestBody.Value.Content[jsonType] == nil {
			continue // TestEveryRouteRefusesACostlyBody covers it
		}
		path = regexp.MustCompile(`\{.*?\}`).ReplaceAllString(strings.Replace(path, "{type}", "custom", 1), existing)
		shapes := shapesOf(operation.RequestBody.Value.Content[jsonType].Schema.Value, "@")
		d.overload(route.Method, path, append(shapes, shape{`{"unknown":[@]}`, `{"a":0},`}))
		if route.String() == "PUT /1.0/cluster" { // it has reset the server
			d.Stop(syscall.SIGKILL)
			d = start(t)
			d.createObjects()
		}
	}
}

// overload sends a route a volley of the largest admitted bodies, with the shapes in turn, and a volley of refused ones.
func (d *daemon) overload(method, path string, shapes []shape) {
	name, size := method+" "+path, api.MaxBody
	if path == "/1.0/images" {
		size = 1 << 20
	}
	bodies := collect.Map(shapes, func(s shape) []byte { return s.largest(size) })
	responses := d.volley(name, func(n int) string { return d.send(method, path, jsonType, bodies[n%len(bodies)]) })
	if strings.Contains(responses, refusal) {
		d.T.Errorf("%s: a body was not admitted", name)
	}
	// Bodies of up to 1 MiB are read at once, and larger ones two at a time.
	refused := [][]byte{repeated(`{"ingress":[@]}`, "{},", size/3-10), repeated(`{"ingress":[@]}`, "{},", 1<<20/3-10)}
	responses = d.volley(name+", refused", func(n int) string { return d.send(method, path, jsonType, refused[min(n/2, 1)]) })
	d.require(name, responses, refusal)
}

// A PATCH has the longest way: its body is decoded, merged, encoded, decoded, validated, and stored or quoted in an error.
//
//test:long
func TestLargestBodiesOfEachKindAreBounded(t *testing.T) {
	d := start(t)
	d.Incus("profile", "create", existing)
	for _, s := range []shape{
		{`{"description":"@"}`, "x"},
		{`{"config":{"@":"a"}}`, "x"},
		{`{"config":{"limits.cpu":"@"}}`, "<"},
		{`{"config":{"limits.cpu":"@"}}`, "1,"},
		{`{"config":{"@":"a"}}`, "\xff"},
		{`{"config":{"limits.cpu":"@1"}}`, ",,"},
		{`{"config":{@}}`, `"unknown.#":"a",`},
		{`{"config":{@}}`, `"user.#":"` + strings.Repeat("x", 10_000) + `",`},
		{`{"devices":{@}}`, `"#":{"type":"none"},`},
		{`{"devices":{"a":{"type":"proxy","connect":"tcp:127.0.0.1:1","listen":"tcp:127.0.0.1:@"}}}`, "1,"},
	} {
		body := s.largest(api.MaxBody)
		d.volley(fmt.Sprintf("%.100q", s), func(int) string { return d.send(http.MethodPatch, "/1.0/profiles/"+existing, jsonType, body) })
	}
	responses := d.volley("a profile that is stored", func(n int) string {
		body := repeated(`{"config":{@}}`, `"user.#":"`+strings.Repeat("x", 380+n)+`",`, 10_000)
		return d.send(http.MethodPut, "/1.0/profiles/"+existing, jsonType, body)
	})
	if strings.Contains(responses, "too_large") {
		t.Errorf("the largest profile is refused: %.500s", responses)
	}
}

package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gorilla/mux"

	"incusd/api"
	"incusd/internal/shared/bounded"
)

// A call is one request, with its caller and the names in its path.
type call struct {
	*http.Request
	// lifetime ends when the caller leaves. Unlike the request's context, it has no time limit.
	lifetime context.Context

	caller caller
	vars   map[string]string // as they are in the path, percent-encoded
	query  url.Values
	// across is true for a list that can be about all projects of a restricted client; see acrossProjects.
	across bool
	// usesInstance is the result of Route.usesInstance.
	usesInstance bool
	// wasBehind is set when the call gets the state of a member that is behind. mustCatchUp forbids that. The copies of a
	// call share wasBehind.
	wasBehind   *atomic.Bool
	mustCatchUp bool
}

func newCall(route *Route, r *http.Request, who caller) *call {
	return &call{
		Request: r, lifetime: r.Context(), caller: who, vars: mux.Vars(r), query: r.URL.Query(), wasBehind: new(atomic.Bool),
		across: route.Method == http.MethodGet && acrossProjects[route.Path], usesInstance: route.usesInstance(),
	}
}

// extended returns the call's context with another time limit than that of its route.
func (c *call) extended(limit time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Context()), limit)
	context.AfterFunc(c.lifetime, cancel)
	return ctx, cancel
}

// param returns a query parameter. It does not use FormValue, which would read a body sent by curl -d as a form.
func (c *call) param(key string) string { return c.query.Get(key) }

// name returns a part of the path, decoded.
func (c *call) name(part string) string {
	value, err := url.PathUnescape(c.vars[part])
	if err != nil {
		return c.vars[part] // no object has such a name
	}
	return value
}

// recursive reports whether the client wants objects and not only their URLs.
func (c *call) recursive() bool {
	depth, err := strconv.Atoi(c.param("recursion"))
	return err == nil && depth != 0
}

// decode reads the request's body. It ignores unknown keys, because newer clients send them, and everything after the
// first value, as Incus does. An error names the place in the body.
func decode[T any](c *call) (T, error) {
	var value T
	data, err := c.bodyBytes()
	if err != nil {
		return value, api.Errorf(api.BadRequest, "Request body: %v", err)
	}
	if len(bytes.TrimSpace(data)) == 0 {
		return value, api.Errorf(api.BadRequest, "Request body is empty; expected a JSON object")
	}
	err = unmarshal(bounded.First(data), &value)
	return value, err
}

// bodyBytes consumes the body. It fails for a stream, which has no limit.
func (c *call) bodyBytes() ([]byte, error) {
	switch body := c.Body.(type) {
	case *heldBody:
		body.Reset(nil)
		return body.all, nil
	case *steadyStream:
		return nil, errors.New("the route has not admitted it")
	}
	return io.ReadAll(c.Body)
}

// setBody replaces the body by one that is in memory.
func (c *call) setBody(data []byte) {
	c.Request = new(*c.Request) // the endpoint releases the body of the original
	c.Body, c.ContentLength = &heldBody{Reader: bytes.NewReader(data), all: data}, int64(len(data))
}

// unmarshal reads JSON into value. Fields that data does not have stay as they are.
func unmarshal(data []byte, value any) error {
	switch err := bounded.Unmarshal(data, value, bounded.Large); {
	case errors.As(err, new(*bounded.LimitError)):
		return tooCostlyBody(err)
	case err != nil:
		return api.Errorf(api.BadRequest, "Invalid JSON in request body%s: %v", position(data, err), err)
	}
	return nil
}

// position returns where in data a JSON error is; "" if the error does not say.
func position(data []byte, err error) string {
	var syntax *json.SyntaxError
	var kind *json.UnmarshalTypeError
	var offset int64
	switch {
	case errors.As(err, &syntax):
		offset = syntax.Offset
	case errors.As(err, &kind):
		offset = kind.Offset
	default:
		return ""
	}
	before := data[:min(int(offset), len(data))]
	line := bytes.Count(before, []byte("\n")) + 1
	column := len(before) - (bytes.LastIndexByte(before, '\n') + 1)
	return fmt.Sprintf(" at line %d, column %d", line, max(column, 1))
}

// givenETag returns the value of If-Match, whose quotes are optional; "" if there is none.
func (c *call) givenETag() string { return strings.Trim(c.Header.Get("If-Match"), `"`) }

// ifMatch refuses a change if its author saw another value than the current one.
func (c *call) ifMatch(current any) error {
	if c.givenETag() == "" {
		return nil
	}
	return c.ifMatchTag(ETag(current))
}

// ifMatchTag is ifMatch for a value whose ETag is known.
func (c *call) ifMatchTag(current string) error {
	if given := c.givenETag(); given != "" && given != current {
		return api.Errorf(api.PreconditionFail, "ETag doesn't match: %s vs %s", current, given)
	}
	return nil
}

// A projectScope says which projects a request is about.
type projectScope struct {
	name string // the one project; "" when all is true
	all  bool
}

// includes reports whether the scope has the project.
func (p projectScope) includes(project string) bool { return p.all || p.name == project }

// projects reads project= and all-projects=. It refuses a restricted client projects that it may not use. For such a
// client, all projects are its own, and only lists can be about them.
func (c *call) projects() (projectScope, error) {
	all, err := boolean(c, "all-projects")
	if err != nil {
		return projectScope{}, err
	}
	name := c.param("project")
	if all {
		if name != "" {
			return projectScope{}, api.Errorf(api.BadRequest, "Cannot specify a project when requesting all projects")
		}
		if c.caller.kind == RestrictedClient && !c.across {
			return projectScope{}, api.Errorf(api.NotAuthorized, "Certificate is restricted").
				WithHint("request each project separately, with project=")
		}
		return projectScope{all: true}, nil
	}
	name = cmp.Or(name, defaultName)
	return projectScope{name: name}, c.caller.mayUse(name)
}

// boolean reads a boolean query parameter, which may be left out. It accepts the spellings of configuration values
// and those of Go.
func boolean(c *call, key string) (bool, error) {
	text := c.param(key)
	if text == "" {
		return false, nil
	}
	if value, ok := api.ParseBool(text); ok {
		return value, nil
	}
	value, err := strconv.ParseBool(text)
	if err != nil {
		return false, api.Errorf(api.BadRequest, "Invalid value %q for parameter %q: expected true or false", text, key)
	}
	return value, nil
}

// integer reads a query parameter that is a whole number. It returns missing if the parameter is left out.
func integer(c *call, key string, missing int) (int, error) {
	text := c.param(key)
	if text == "" {
		return missing, nil
	}
	value, err := strconv.Atoi(text)
	if err != nil {
		return 0, api.Errorf(api.BadRequest, "Invalid value %q for parameter %q: expected an integer", text, key)
	}
	return value, nil
}

// resource returns the URL of an object.
func resource(collection, name string) string {
	return "/" + api.APIVersion + "/" + collection + "/" + url.PathEscape(name)
}

// rereadBody is decode for a body that may have been read, and leaves it unread. It must not be that of a streaming route.
func rereadBody[T any](c *call) (body T, err error) {
	held, ok := c.Body.(*heldBody)
	if !ok {
		return body, api.Errorf(api.BadRequest, "The request has no body")
	}
	held.Reset(held.all)
	err = unmarshal(held.all, &body)
	return body, err
}

// peekBody is rereadBody for a caller that leaves it to the handler to refuse an invalid body.
func peekBody[T any](c *call) T {
	body, _ := rereadBody[T](c)
	return body
}

package api

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"incusd/api"
)

// consoleOf opens the console of the instance c1. It returns the operation, and the two streams.
func (b *fixture) consoleOf(body string) (op api.Operation, control, stream *websocket.Conn) {
	b.t.Helper()
	op = metadata[api.Operation](b.t, b.do(request{method: "POST", path: "/1.0/instances/c1/console", body: body}), http.StatusAccepted)
	server := httptest.NewServer(b.handlers[UnixListener])
	b.t.Cleanup(server.Close)
	ctx, cancel := context.WithTimeout(b.t.Context(), time.Minute)
	b.t.Cleanup(cancel)
	secrets := op.Metadata["fds"].(map[string]any)
	open := func(name string) *websocket.Conn {
		url := strings.Replace(server.URL, "http", "ws", 1) + "/1.0/operations/" + op.ID + "/websocket?secret=" + secrets[name].(string)
		conn, _, err := websocket.Dial(ctx, url, nil)
		if err != nil {
			b.t.Fatal(err)
		}
		b.t.Cleanup(func() { _ = conn.CloseNow() })
		return conn
	}
	return op, open("control"), open("0")
}

// shown reads what a console shows, until that has text in it; "" is the end.
func shown(t *testing.T, conn *websocket.Conn, text string) {
	t.Helper()
	all := ""
	for {
		kind, data, err := conn.Read(t.Context())
		if err != nil {
			t.Fatalf("%q is not shown, but %q, then %v", text, all, err)
		}
		if all += string(data); kind == websocket.MessageText && text == "" || text != "" && strings.Contains(all, text) {
			return
		}
	}
}

func (b *fixture) finish(op api.Operation) api.Operation {
	b.t.Helper()
	return get[api.Operation](b, "/1.0/operations/"+op.ID+"/wait")
}

func withRunning(t *testing.T) *fixture {
	t.Helper()
	b := newFixture(t)
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, http.StatusCreated)
	b.instance("c1", true)
	return b
}

func TestConsoleEndsWithItsClientAndWithTheInstance(t *testing.T) {
	b := withRunning(t)
	op, control, stream := b.consoleOf(`{"width":80,"height":25}`)
	shown(t, stream, "<80x25>")
	if err := control.Write(t.Context(), websocket.MessageText, []byte(`{"command":"window-resize","args":{"width":"90","height":"30"}}`)); err != nil {
		t.Fatal(err)
	}
	shown(t, stream, "<90x30>")
	if err := stream.Write(t.Context(), websocket.MessageBinary, []byte("root\n")); err != nil {
		t.Fatal(err)
	}
	shown(t, stream, "root\n")
	wantRefusal(t, b.do(request{method: "POST", path: "/1.0/instances/c1/console", body: `{}`}), http.StatusConflict, api.Conflict,
		"This console is already connected. Force is required to take it over.")
	go control.Close(websocket.StatusNormalClosure, "Detaching from console")
	shown(t, stream, "")
	_ = stream.CloseNow()
	if op = b.finish(op); op.Err != "" || op.Description != "Showing console" || op.Class != "websocket" {
		t.Errorf("%+v", op)
	}

	op, _, stream = b.consoleOf(`{}`)
	if err := stream.Write(t.Context(), websocket.MessageBinary, []byte("bye")); err != nil {
		t.Fatal(err)
	}
	shown(t, stream, "")
	_ = stream.CloseNow()
	if op = b.finish(op); op.Err != "" {
		t.Errorf("%+v", op)
	}
	if w := b.do(request{method: "GET", path: "/1.0/instances/c1/console"}); w.Body.String() != "<80x25><90x30>root\n" {
		t.Errorf("the log is %q", w.Body)
	}
	b.send("DELETE", "/1.0/instances/c1/console", "", http.StatusOK)
	if w := b.do(request{method: "GET", path: "/1.0/instances/c1/console"}); w.Code != http.StatusOK || w.Body.Len() > 0 {
		t.Errorf("the cleared log is %q", w.Body)
	}
}

func TestConsoleIsTakenOverByForce(t *testing.T) {
	b := withRunning(t)
	first, _, former := b.consoleOf(`{}`)
	_, _, stream := b.consoleOf(`{"force":true}`)
	for {
		if _, _, err := former.Read(t.Context()); err != nil {
			break // the server has hung up
		}
	}
	if first = b.finish(first); first.StatusCode != api.Cancelled || first.Err != "Another client has taken over the console" {
		t.Errorf("%+v", first)
	}
	if err := stream.Write(t.Context(), websocket.MessageBinary, []byte("mine")); err != nil {
		t.Fatal(err)
	}
	shown(t, stream, "mine")
}

func TestConsoleNeedsAnInstanceThatRuns(t *testing.T) {
	b := withRunning(t)
	b.instance("c2", false)
	for _, refused := range []struct {
		method, path, body, text string
		code                     int
		reason                   api.Reason
	}{
		{"POST", "c2", `{}`, "Instance is not running", http.StatusBadRequest, api.BadRequest},
		{"POST", "c1", `{"type":"vga"}`, "VGA console is only supported by virtual machines", http.StatusBadRequest, api.BadRequest},
		{"POST", "c1", `{"type":"x"}`, `Unknown console type "x"`, http.StatusBadRequest, api.BadRequest},
		{"DELETE", "c2", "", "The instance has no console log", http.StatusNotFound, api.NotFound},
	} {
		wantRefusal(t, b.do(request{method: refused.method, path: "/1.0/instances/" + refused.path + "/console", body: refused.body}), refused.code, refused.reason, refused.text)
	}
	if w := b.do(request{method: "GET", path: "/1.0/instances/c2/console"}); w.Code != http.StatusOK || w.Body.Len() > 0 {
		t.Errorf("got %d %s", w.Code, w.Body)
	}
	if op := b.through("PUT", "/1.0/instances/c1/state", `{"action":"freeze"}`); op.Err != "" {
		t.Fatal(op.Err)
	}
	wantRefusal(t, b.do(request{method: "POST", path: "/1.0/instances/c1/console", body: `{}`}), http.StatusBadRequest, api.BadRequest, "Instance is frozen")
}

package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/client"
)

const begin = `{"type":"sync","status":"Success","status_code":200,"operation":"","error_code":0,"error":"","metadata":`

// writes answers with the parts of a JSON text. Each part is sent before the next one is made.
func writes(parts ...func() string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		for _, part := range parts {
			_, _ = io.WriteString(w, part())
			_ = http.NewResponseController(w).Flush()
		}
	}
}

func text(s string) func() string { return func() string { return s } }

func TestObjectsOfAListAreReadAsTheyArrive(t *testing.T) {
	server, c := connect(t, client.Options{})
	seen := make(chan string)
	server.Handle("GET /1.0/things", writes(text(begin+`[{"n":1}`), func() string { return "," + <-seen }, text("]}\n")))
	var got []string
	reply, err := c.QueryEach(t.Context(), "GET", "/1.0/things", nil, "", func(object json.RawMessage) error {
		if got = append(got, string(object)); len(got) == 1 {
			seen <- `{"n":2}` // the second object is made only after the first was read
		}
		return nil
	})
	if err != nil || string(reply.Metadata) != "[]" || reply.Type != api.SyncResponse {
		t.Fatalf("got %+v (%v)", reply, err)
	}
	if diff := cmp.Diff([]string{`{"n":1}`, `{"n":2}`}, got); diff != "" {
		t.Error(diff)
	}
}

func TestAnswerThatIsNoListIsGivenBackAsItCame(t *testing.T) {
	server, c := connect(t, client.Options{})
	for _, metadata := range []string{`{"b":10000000000000000001,"a":{"<":[1.50,null]}}`, `{}`, `"text"`, `12`, `true`, `null`, `[]`} {
		for _, answer := range []string{begin + metadata + "}\n", `{"metadata":` + metadata + `,"unknown":[{}],"type":"sync"}`} {
			server.Handle("GET /1.0/thing", writes(text(answer)))
			reply, err := c.QueryEach(t.Context(), "GET", "/1.0/thing", nil, "", nil)
			if err != nil || string(reply.Metadata) != metadata {
				t.Errorf("%s: got %+v (%v)", answer, reply, err)
			}
		}
	}
	server.Handle("GET /1.0/thing", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "plain") })
	if reply, err := c.QueryEach(t.Context(), "GET", "/1.0/thing", nil, "", nil); err != nil || string(reply.Text) != "plain" {
		t.Errorf("got %+v (%v)", reply, err)
	}
}

func TestAnswerThatBreaksOffIsAnError(t *testing.T) {
	server, c := connect(t, client.Options{})
	broken := func() string { panic(http.ErrAbortHandler) }
	for _, part := range []string{begin + `[{"name":"a"}`, begin + `[{"name":"a"}]`, begin + `[{"na`} {
		server.Handle("GET /1.0/profiles", writes(text(part), broken))
		if got, err := c.Profiles(t.Context(), false); !errors.Is(err, api.Unavailable) || !strings.HasSuffix(err.Error(), "closed the connection in the middle of its response") {
			t.Errorf("%s: got %v (%v)", part, got, err)
		}
	}
	server.Handle("GET /1.0/profiles", writes(text(begin+`{"name":"a"}}`)))
	if _, err := c.Profiles(t.Context(), false); err == nil {
		t.Error("an object was taken for a list")
	}
}

// A list may take longer than the client's time limit, as long as objects keep coming.
func TestLongListIsNotGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		pause := time.Minute
		slow := func() string { time.Sleep(pause); return `,{"name":"b"}` }
		handler := writes(text(begin+`[{"name":"a"}`), slow, slow, slow, text("]}"))
		dial := func(context.Context, string, string) (net.Conn, error) {
			mine, other := net.Pipe()
			go func() { _ = http.Serve(&single{conn: other, end: ctx.Done()}, handler) }()
			return mine, nil
		}
		c := client.Unix("/nowhere", client.Options{Dial: dial, Timeout: 90 * time.Second})
		if got, err := c.Profiles(ctx, false); err != nil || len(got) != 4 {
			t.Errorf("got %v (%v)", got, err)
		}
		pause = 2 * time.Minute
		if _, err := c.Profiles(ctx, false); !errors.Is(err, api.Unavailable) || !strings.Contains(err.Error(), "no response within 1m30s") {
			t.Errorf("a list that stops: %v", err)
		}
		stop()
		c.Close()
		time.Sleep(time.Hour)
	})
}

// A single listener accepts one connection.
type single struct {
	conn net.Conn
	end  <-chan struct{}
}

func (s *single) Accept() (net.Conn, error) {
	if conn := s.conn; conn != nil {
		s.conn = nil
		return conn, nil
	}
	<-s.end
	return nil, net.ErrClosed
}

func (s *single) Close() error   { return nil }
func (s *single) Addr() net.Addr { return &net.UnixAddr{} }

func TestNamesAreThoseOfTheURLs(t *testing.T) {
	server, c := connect(t, client.Options{})
	server.Reply("GET /1.0/storage-pools/local/volumes/custom", []string{
		"/1.0/storage-pools/local/volumes/custom/a%25b?project=shop&target=node1", "/1.0/storage-pools/local/volumes/custom/c"})
	got, err := c.WithProject("shop").Names(t.Context(), "storage-pools", "local", "volumes", "custom")
	if diff := cmp.Diff([]string{"a%b", "c"}, got); err != nil || diff != "" {
		t.Errorf("%v %s", err, diff)
	}
	if line := server.Lines()[0]; line != "GET /1.0/storage-pools/local/volumes/custom?project=shop" {
		t.Errorf("asked %s", line)
	}
}

package api

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/raftstore"
)

// repeated returns a list of n equal objects. made, if not nil, counts the objects that were made.
func repeated(n int, object any, made *int) elements {
	return func(yield func(any) error) error {
		for range n {
			if made != nil {
				*made++
			}
			if err := yield(object); err != nil {
				return err
			}
		}
		return nil
	}
}

// answering serves a single route, whose answer has the given metadata.
func (b *fixture) answering(http2 bool, metadata any) *httptest.Server {
	b.handlers[UnixListener] = b.server.routeAPI(newRouter(), UnixListener, []Route{
		{"GET", "/1.0/list", anyone, anyMember, func(*Server, *call) (reply, error) { return reply{metadata: metadata}, nil }}})
	return b.serve(UnixListener, http2)
}

func TestListIsWrittenLikeASlice(t *testing.T) {
	objects := []any{
		api.Profile{Name: "<&>\u2028\n\x00\xff", ProfilePut: api.ProfilePut{Config: api.ConfigMap{"b": "<", "a": "\n"}, Devices: map[string]api.ConfigMap{"d": nil}}},
		api.StorageVolume{}, nil, 1.5, []string{"x"}, map[string]any{"z": nil, "a": []int{}},
	}
	for n := range len(objects) + 1 {
		list := elements(func(yield func(any) error) error {
			for _, object := range objects[:n] {
				if err := yield(object); err != nil {
					return err
				}
			}
			return nil
		})
		body := api.Response{Type: api.SyncResponse, Status: "Success", StatusCode: 200}
		got, err := encode(body, list)
		want, wantErr := encode(body, objects[:n])
		if err != nil || wantErr != nil || !bytes.Equal(got, want) {
			t.Errorf("got %s (%v), want %s (%v)", got, err, want, wantErr)
		}
	}
}

//test:norace
func TestOnlySmallAnswersHaveALength(t *testing.T) {
	for _, http2 := range []bool{false, true} {
		for size, hasLength := range map[int]bool{10: true, smallAnswer - 1000: true, smallAnswer: false, 3 * answerStep: false} {
			server := newCluster(t, "node1").answering(http2, repeated(2, strings.Repeat("x", size/2), nil))
			resp, err := server.Client().Get(server.URL + "/1.0/list")
			if err != nil {
				t.Fatal(err)
			}
			if got := metadata[[]string](t, recorded(t, resp), http.StatusOK); len(got) != 2 || len(got[1]) != size/2 {
				t.Errorf("%d bytes: got %d objects", size, len(got))
			}
			if known := resp.ContentLength > 0; known != hasLength {
				t.Errorf("%d bytes by %s: Content-Length %d", size, resp.Proto, resp.ContentLength)
			}
		}
	}
}

// The objects of a list are made only when the client reads them, however long the list is.
func TestUnreadListIsNotInMemory(t *testing.T) {
	b := newCluster(t, "node1")
	b.server.readTime = 50 * time.Millisecond
	made := 0
	list := repeated(10_000, strings.Repeat("x", 1<<20), &made)
	ended := make(chan error, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ended <- b.server.write(w, r, reply{metadata: list})
	}))
	t.Cleanup(server.Close)
	conn, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; !errors.Is(err, os.ErrDeadlineExceeded) || !errors.As(err, new(truncatedError)) {
		t.Errorf("got %v", err)
	}
	if made > 100 { // as many as fit into the buffers of both sockets, and one more
		t.Errorf("%d objects of 1 MiB were made for a client that reads nothing", made)
	}
}

// An answer that fails in the middle must not look complete.
func TestAnswerThatBreaksOffIsNotTakenForAWhole(t *testing.T) {
	for _, http2 := range []bool{false, true} {
		list := elements(func(yield func(any) error) error {
			return errors.Join(repeated(3, strings.Repeat("x", smallAnswer), nil)(yield), errors.New("broken"))
		})
		server := newCluster(t, "node1").answering(http2, list)
		resp, err := server.Client().Get(server.URL + "/1.0/list")
		if err != nil {
			t.Fatal(err)
		}
		if data, err := io.ReadAll(resp.Body); err == nil {
			t.Errorf("%s: %d bytes were taken for the whole answer", resp.Proto, len(data))
		}
		resp.Body.Close()
	}
}

// If encoding fails before anything was sent, the client gets an error.
func TestSmallAnswerThatFailsIsAnError(t *testing.T) {
	server := newCluster(t, "node1").answering(false, func() {})
	resp, err := server.Client().Get(server.URL + "/1.0/list")
	if err != nil {
		t.Fatal(err)
	}
	wantRefusal(t, recorded(t, resp), http.StatusInternalServerError, api.Internal, "encode the response")
}

// If a client does not read its answer, others wait. They hold nothing in memory meanwhile, and begin again.
func TestLargeAnswersTakeTurns(t *testing.T) {
	b := newCluster(t, "node1")
	b.server.limits.answers = &allowance.Limiter{Total: 1}
	crowded := make(chan bool, 1)
	list := repeated(20, strings.Repeat("x", 1<<20), nil) // more than the buffers of the sockets hold
	server := b.answering(false, elements(func(yield func(any) error) error {
		err := list(yield)
		if errors.Is(err, errTooManyLarge) {
			crowded <- true
		}
		return err
	}))
	deaf, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer deaf.Close()
	if _, err := io.WriteString(deaf, "GET /1.0/list HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(deaf, make([]byte, 1)); err != nil { // the first answer is on its way
		t.Fatal(err)
	}
	answers := make(chan *http.Response)
	go func() {
		resp, err := server.Client().Get(server.URL + "/1.0/list")
		if err != nil {
			t.Error(err)
		}
		answers <- resp
	}()
	<-crowded
	deaf.Close()
	resp := <-answers
	if resp == nil {
		return
	}
	if got := metadata[[]string](t, recorded(t, resp), http.StatusOK); len(got) != 20 {
		t.Errorf("got %d objects", len(got))
	}
}

func TestLargeAnswerWhoseTurnDoesNotComeIsRefused(t *testing.T) {
	b := newCluster(t, "node1")
	b.server.limits.answers = &allowance.Limiter{Total: 1}
	release, _ := b.server.limits.answers.Wait(t.Context(), "another source")
	defer release()
	server := b.answering(false, repeated(2, strings.Repeat("x", smallAnswer), nil))
	b.server.readTime = 50 * time.Millisecond
	resp, err := server.Client().Get(server.URL + "/1.0/list")
	if err != nil {
		t.Fatal(err)
	}
	wantRefusal(t, recorded(t, resp), http.StatusTooManyRequests, api.TooMany, "Too many concurrent large responses")
}

// A list of names does not need the objects.
func TestListOfNamesMakesNoObjects(t *testing.T) {
	made := 0
	object := func(int) api.Profile { made++; return api.Profile{} }
	url := func(n int) string { return fmt.Sprint(n) }
	c := &call{Request: httptest.NewRequest("GET", "/", nil)}
	if got, err := listed(c, new(raftstore.View), []int{1, 2}, url, object); err != nil || fmt.Sprint(got.metadata) != "[1 2]" || made != 0 {
		t.Errorf("got %v (%v), %d objects were made", got.metadata, err, made)
	}
}

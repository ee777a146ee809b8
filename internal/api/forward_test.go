package api

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"
)

// distrustingMember answers like a member that does not know the member which forwards the request.
type distrustingMember struct{}

func (distrustingMember) RoundTrip(r *http.Request) (*http.Response, error) {
	const untrustedClients = `{"type":"sync","status_code":200,"metadata":{"auth":"untrusted"}}`
	const refusal = `{"type":"error","error":"not authorized","error_code":403}`
	w := &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(untrustedClients)), Request: r}
	if r.Header.Get("X-Incus-authenticated") != "" {
		w.StatusCode, w.Body = http.StatusForbidden, io.NopCloser(strings.NewReader(refusal))
	}
	return w, nil
}

// A member that does not know this one takes it for an untrusted client.
func TestAnswerForUntrustedClientsIsNotPassedOn(t *testing.T) {
	b := newCluster(t, "node1", "node2")
	get := request{method: "GET", path: "/1.0?target=node2"}
	b.setPeer("node2", distrustingMember{})
	if w := b.do(get); w.Code != http.StatusForbidden {
		t.Errorf("the refusal became %d %s", w.Code, w.Body)
	}
}

// breaking answers with that many bytes, and then breaks off.
type breaking int

func (n breaking) RoundTrip(r *http.Request) (*http.Response, error) {
	body := io.MultiReader(io.LimitReader(&endless{}, int64(n)), iotest.ErrReader(io.ErrUnexpectedEOF))
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: io.NopCloser(body), ContentLength: -1, Request: r}, nil
}

// If another member breaks its answer off, the caller must notice that, however the answer is forwarded.
func TestForwardedAnswerThatBreaksOffIsNotTakenForAWhole(t *testing.T) {
	for _, http2 := range []bool{false, true} {
		b := newCluster(t, "node1", "node2")
		b.setPeer("node2", breaking(3*answerStep))
		server := b.serve(UnixListener, http2)
		resp, err := server.Client().Get(server.URL + "/1.0/networks?recursion=1&target=node2")
		if err != nil {
			t.Fatal(err)
		}
		if n, err := io.Copy(io.Discard, resp.Body); err == nil {
			t.Errorf("%s: %d bytes were taken for the whole answer", resp.Proto, n)
		}
		resp.Body.Close()
	}
}

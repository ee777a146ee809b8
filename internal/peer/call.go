package peer

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// Agent is the User-Agent of a member that asks another one only for that member's own part of an answer.
const Agent = "incus-cluster-notifier"

// maxAnswer limits the answer to one call, in bytes. It has room for all pools and networks that a cluster can have.
const maxAnswer = state.MaxEntities * state.MaxEntityConfig

// A Call is one request with a small answer.
type Call struct {
	Method, Address, Path string
	// Agent is the User-Agent; see the constant Agent.
	Agent string
	// Header has more headers; nil if there are none.
	Header http.Header
	// Body is sent as JSON, unless it is nil.
	Body any
}

// A Refusal is an error that another server has answered.
type Refusal struct {
	Err *api.Error
	// Date is the time by the other server's clock; zero if it has not sent it.
	Date time.Time
	// Excluded says that the server is excluded from its cluster, so another member may answer differently.
	Excluded bool
}

func (r *Refusal) Error() string { return r.Err.Error() }
func (r *Refusal) Unwrap() error { return r.Err }

// A ConnectionError says that no answer came.
type ConnectionError struct{ Err error }

func (e *ConnectionError) Error() string { return e.Err.Error() }
func (e *ConnectionError) Unwrap() error { return e.Err }

// Do makes a call and decodes the metadata of the answer into out, unless out is nil. It fails with a *Refusal if the
// other server refuses, and with a *ConnectionError if that server does not answer.
func Do(ctx context.Context, transport http.RoundTripper, call Call, out any) error {
	resp, err := send(ctx, transport, call)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var envelope api.Response
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxAnswer)).Decode(&envelope); err != nil {
		return fmt.Errorf("response of %s to %s: %w", call.Address, call.Path, err)
	}
	if envelope.Type == api.ErrorResponse {
		date, _ := http.ParseTime(resp.Header.Get("Date")) // zero if there is none
		return &Refusal{Err: refusalOf(envelope), Date: date, Excluded: resp.Header.Get(api.HeaderOutcast) != ""}
	}
	if out == nil || len(envelope.Metadata) == 0 {
		return nil
	}
	if err := json.Unmarshal(envelope.Metadata, out); err != nil {
		return fmt.Errorf("response of %s to %s: %w", call.Address, call.Path, err)
	}
	return nil
}

// Open makes a call whose answer is a stream, and returns that answer. The caller must close its body. Open fails in the
// same way as Do.
func Open(ctx context.Context, transport http.RoundTripper, call Call) (*http.Response, error) {
	resp, err := send(ctx, transport, call)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusSwitchingProtocols {
		return resp, nil
	}
	defer resp.Body.Close()
	var envelope api.Response
	if err := json.NewDecoder(io.LimitReader(resp.Body, 1<<20)).Decode(&envelope); err != nil {
		return nil, fmt.Errorf("response of %s to %s: %s", call.Address, call.Path, resp.Status)
	}
	return nil, &Refusal{Err: refusalOf(envelope)}
}

func send(ctx context.Context, transport http.RoundTripper, call Call) (*http.Response, error) {
	var body []byte
	if call.Body != nil {
		var err error
		if body, err = json.Marshal(call.Body); err != nil {
			return nil, err
		}
	}
	req, err := http.NewRequestWithContext(ctx, call.Method, "https://"+call.Address+call.Path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, call.Header)
	if call.Agent != "" {
		req.Header.Set("User-Agent", call.Agent)
	}
	if call.Body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, &ConnectionError{err}
	}
	return resp, nil
}

// refusalOf reads an error envelope. If the other side gives no reason code, the reason is api.Internal.
func refusalOf(envelope api.Response) *api.Error {
	var meta api.ErrorMetadata
	_ = json.Unmarshal(envelope.Metadata, &meta) // they may be missing
	return meta.ToError(envelope.Error, envelope.Code)
}

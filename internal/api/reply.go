package api

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
)

// A reply is what a handler answers. The zero value is a sync answer without content.
type reply struct {
	// status is the HTTP status; 0 means 200.
	status   int
	metadata any
	// etag is the value of the ETag, without quotes; empty means none.
	etag     string
	location string
	// header has further headers.
	header http.Header
	// operation is set when the answer is async.
	operation *api.Operation
	// stale is set when only this member's own data were available; see staleHeader.
	stale string
	// serve, if set, writes the answer itself, for streams and forwarded requests.
	serve func(w http.ResponseWriter, r *http.Request)
}

// empty is the answer to a change that has succeeded.
var empty = reply{metadata: struct{}{}}

// ok returns an answer with metadata from view.
func ok(view *raftstore.View, metadata any) reply {
	return reply{metadata: metadata, stale: staleHeader(view)}
}

// tag adds an ETag computed from value.
func (rep reply) tag(value any) reply {
	rep.etag = ETag(value)
	return rep
}

// created returns the answer about a new object at location.
func created(location string) reply {
	return reply{status: http.StatusCreated, location: location}
}

// accepted returns the answer about an operation that has begun.
func accepted(op api.Operation) reply {
	return reply{status: http.StatusAccepted, operation: &op, metadata: op, location: operationURL(op.ID)}
}

// begun is accepted for an operation that was asked for, unless it could not begin.
func begun(op *operations.Op, err error) (reply, error) {
	if err != nil {
		return reply{}, err
	}
	return accepted(op.API()), nil
}

// write sends rep. A truncatedError error says that part of the answer was sent. After any other error nothing was sent.
func (s *Server) write(w http.ResponseWriter, r *http.Request, rep reply) error {
	maps.Copy(w.Header(), rep.header)
	if rep.serve != nil {
		rep.serve(w, r)
		return nil
	}
	if rep.etag != "" {
		w.Header().Set("ETag", strconv.Quote(rep.etag))
	}
	if rep.location != "" {
		w.Header().Set("Location", rep.location)
	}
	if rep.stale != "" {
		w.Header().Set("X-Incus-Stale", rep.stale)
	}
	body := api.Response{Type: api.SyncResponse, Status: api.Success.String(), StatusCode: int(api.Success)}
	if rep.operation != nil {
		body = api.Response{
			Type: api.AsyncResponse, Status: api.OperationCreated.String(), StatusCode: int(api.OperationCreated),
			Operation: operationURL(rep.operation.ID),
		}
	}
	return s.send(w, r, max(rep.status, http.StatusOK), body, rep.metadata)
}

// staleHeader returns the text of the header X-Incus-Stale: why there is no newer data, from when the data are and,
// if that is known, how many members vote and which of them are missing. It is "" if view is not stale.
func staleHeader(view *raftstore.View) string {
	s := view.Stale
	if s == nil {
		return ""
	}
	text := fmt.Sprintf("%s; index=%d", string(s.Reason), s.Index)
	if !s.Since.IsZero() {
		text += "; since=" + s.Since.UTC().Format(time.RFC3339)
	}
	if s.Quorum == nil {
		return text
	}
	text += fmt.Sprintf("; voters=%d", len(s.Quorum.Voters))
	var names []string
	for _, id := range s.Quorum.Missing {
		if m, ok := view.Member(id); ok {
			names = append(names, m.Name)
		}
	}
	slices.Sort(names)
	return text + "; missing=" + strings.Join(names, ",")
}

// errorBody returns err as an error envelope. The protocol does not use the metadata of an error, so they carry the
// reason code and the next step.
func errorBody(err error) ([]byte, error) {
	refusal := refusalOf(err)
	body := api.Response{Type: api.ErrorResponse, Code: refusal.Status(), Error: shortenError(refusal.Message)}
	metadata := refusal.Metadata()
	metadata.Hint = shortenError(metadata.Hint)
	var many interface{ Problems() []api.Error }
	if errors.As(err, &many) {
		metadata.Problems = many.Problems()
	}
	return encode(body, metadata)
}

// maxErrorText limits the message and the hint of an error response, in bytes. They may quote the request, whose memory no longer
// counts while the response is sent.
const maxErrorText = 64 << 10

// shortenError drops the middle of a long text, because the cause often follows the quoted input.
func shortenError(text string) string {
	if len(text) <= maxErrorText {
		return text
	}
	const kept = 1 << 10
	return strings.ToValidUTF8(text[:kept]+"…"+text[len(text)-kept:], "")
}

// writeError sends err as an error envelope.
func writeError(w http.ResponseWriter, err error) error {
	status := refusalOf(err).Status()
	w.Header().Set("X-Content-Type-Options", "nosniff")
	data, err := errorBody(err)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(data)))
	w.WriteHeader(status)
	_, err = w.Write(data)
	return err
}

// refusalOf gives every error a reason, and hides what the caller may not know.
func refusalOf(err error) *api.Error {
	var known *api.Error
	var reason api.Reason
	var tooLarge *http.MaxBytesError
	var private maskedError
	switch {
	case errors.As(err, &private):
		return private.shown
	case errors.As(err, &known), errors.As(err, &reason):
		return api.AsError(err)
	case errors.As(err, &tooLarge):
		return api.Errorf(api.TooLarge, "Request body is larger than %d bytes", tooLarge.Limit)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return api.Errorf(api.Timeout, "%v", err)
	}
	return api.AsError(err)
}

// encode returns an envelope as a whole.
func encode(body api.Response, metadata any) ([]byte, error) {
	var out bytes.Buffer
	err := writeEnvelope(&out, body, metadata)
	return out.Bytes(), err
}

// ETag returns the hash of value that clients send back in If-Match, without quotes. The protocol defines it as the
// hex SHA-256 of the value's JSON, with escaped HTML and a newline at the end.
func ETag(value any) string {
	hash := sha256.New()
	if err := json.NewEncoder(hash).Encode(value); err != nil {
		return "" // cannot happen: values are our own structs and maps
	}
	return hex.EncodeToString(hash.Sum(nil))
}

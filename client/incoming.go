package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"incusd/api"
)

// maxObject limits the size of one object in an answer, in bytes. The largest real object is the configuration of a
// server: earlier versions accepted 10,000 keys of 64 KiB each. The number of objects in a list is not limited.
const maxObject = 1 << 30

var errTooLong = fmt.Errorf("the response contains an object larger than %d bytes", maxObject)

// incoming is the body of an answer while it arrives. It remembers an error of the connection, so that this can be
// told apart from a mistake in the content.
type incoming struct {
	resp  *http.Response
	renew func() // starts the server's time limit again
	left  int    // how many more bytes the present object may have
	bytes int
	err   error
}

// Read implements io.Reader.
func (in *incoming) Read(p []byte) (int, error) {
	if in.err != nil {
		return 0, in.err
	}
	n, err := in.resp.Body.Read(p)
	in.bytes += n
	in.left -= n
	if in.left < 0 {
		err = errTooLong
	}
	if err != nil && !errors.Is(err, io.EOF) {
		in.err = err
	}
	return n, err
}

// next is called between two objects of a list. Each object has its own limits of size and time.
func (in *incoming) next() {
	in.left = maxObject
	in.renew()
}

// envelope reads an answer, and calls metadata to read the field of that name. It returns the other fields. A refusal
// is returned as the error.
func (in *incoming) envelope(metadata func(*json.Decoder) error) (api.Response, error) {
	var r api.Response
	d := json.NewDecoder(in)
	fields := map[string]any{
		"type": &r.Type, "status": &r.Status, "status_code": &r.StatusCode, "operation": &r.Operation, "error_code": &r.Code, "error": &r.Error,
	}
	begin, err := d.Token()
	if err != nil || begin != json.Delim('{') {
		return r, in.noEnvelope()
	}
	for d.More() {
		key, err := d.Token()
		if err != nil {
			return r, err
		}
		name, _ := key.(string)
		field, known := fields[name]
		switch {
		case name == "metadata" && isEnvelope(r.Type) && r.Type != api.ErrorResponse:
			err = metadata(d)
		case name == "metadata":
			err = d.Decode(&r.Metadata)
		case known:
			err = d.Decode(field)
		default:
			err = d.Decode(new(json.RawMessage))
		}
		if err != nil {
			return r, err
		}
	}
	if _, err := d.Token(); err != nil {
		return r, err
	}
	_, _ = io.Copy(io.Discard, io.LimitReader(in, 512)) // the connection can be used again only if everything was read
	switch {
	case !isEnvelope(r.Type):
		return r, in.noEnvelope()
	case r.Type == api.ErrorResponse:
		return r, refusal(&r, in.resp.StatusCode)
	case r.Metadata != nil: // the metadata came before the type
		err = metadata(json.NewDecoder(bytes.NewReader(r.Metadata)))
	}
	return r, err
}

// noEnvelope returns the error for an answer without the protocol's envelope.
func (in *incoming) noEnvelope() error {
	if in.resp.StatusCode != http.StatusOK {
		return notFetched(in.resp)
	}
	return errPlainText
}

// read gets path, and calls metadata to read the answer's metadata while they arrive. It returns the ETag.
func (c *Client) read(ctx context.Context, path string, metadata func(*incoming, *json.Decoder) error) (etag string, err error) {
	err = c.exchange(ctx, c.opts.Timeout, http.MethodGet, path, nil, "", func(in *incoming) error {
		etag = in.resp.Header.Get("ETag")
		_, err := in.envelope(func(d *json.Decoder) error { return metadata(in, d) })
		if refused := (*api.Error)(nil); err != nil && !errors.As(err, &refused) {
			err = fmt.Errorf("GET %s: %w", path, err)
		}
		return err
	})
	return etag, err
}

// get reads the object at path into out and returns its ETag.
func (c *Client) get(ctx context.Context, path string, out any) (string, error) {
	return c.read(ctx, path, func(_ *incoming, d *json.Decoder) error { return d.Decode(out) })
}

// each reads the objects of a list one after the other. null is read as an empty list.
func each[T any](in *incoming, d *json.Decoder, add func(T) error) error {
	begin, err := d.Token()
	switch {
	case err != nil:
		return err
	case begin == nil:
		return nil
	case begin != json.Delim('['):
		return errors.New("the response is not a list")
	}
	return rest(in, d, add)
}

// rest reads the objects of a list whose beginning was read already.
func rest[T any](in *incoming, d *json.Decoder, add func(T) error) error {
	for d.More() {
		in.next()
		var object T
		if err := d.Decode(&object); err != nil {
			return err
		}
		if err := add(object); err != nil {
			return err
		}
	}
	_, err := d.Token()
	return err
}

// QueryEach is Query for answers that may be long lists. It calls add with each object as it arrives, and the reply
// has an empty list instead. If QueryEach fails, add may have been called for some objects. The client's time limit
// is for each object.
func (c *Client) QueryEach(ctx context.Context, method, path string, body any, etag string, add func(json.RawMessage) error) (reply *Reply, err error) {
	err = c.exchange(ctx, c.opts.Timeout, method, path, body, etag, func(in *incoming) (err error) {
		if !strings.HasPrefix(in.resp.Header.Get("Content-Type"), "application/json") {
			reply, err = whole(in)
			return err
		}
		reply = &Reply{ETag: in.resp.Header.Get("ETag")}
		var found json.RawMessage
		reply.Response, err = in.envelope(func(d *json.Decoder) (err error) {
			found, err = eachOrOne(in, d, add)
			return err
		})
		reply.Metadata = found
		return err
	})
	if err != nil {
		return nil, err
	}
	return reply, nil
}

// eachOrOne calls add with each object of a list. If the value is no list, it returns the value.
func eachOrOne(in *incoming, d *json.Decoder, add func(json.RawMessage) error) (json.RawMessage, error) {
	d.UseNumber() // numbers stay as they are written
	begin, err := d.Token()
	if err != nil {
		return nil, err
	}
	switch begin {
	case json.Delim('['):
		return json.RawMessage("[]"), rest(in, d, add)
	case json.Delim('{'):
		return object(d)
	}
	return json.Marshal(begin)
}

// object reads a JSON object whose first brace was read already.
func object(d *json.Decoder) (json.RawMessage, error) {
	out := []byte("{")
	for d.More() {
		key, err := d.Token()
		if err != nil {
			return nil, err
		}
		name, err := json.Marshal(key)
		if err != nil {
			return nil, err
		}
		var value json.RawMessage
		if err := d.Decode(&value); err != nil {
			return nil, err
		}
		if len(out) > 1 {
			out = append(out, ',')
		}
		out = append(append(append(out, name...), ':'), value...)
	}
	_, err := d.Token()
	return append(out, '}'), err
}

// whole reads a complete answer.
func whole(in *incoming) (*Reply, error) {
	data, err := io.ReadAll(in)
	if err != nil {
		return nil, err
	}
	return parseReply(in.resp, data)
}

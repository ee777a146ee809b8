package api

import (
	"context"
	"fmt"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/shared/bounded"
)

// Limits of the memory for handling request bodies, in bytes.
const (
	// MaxBodyMemory limits one body. AllBodyMemory limits those that are being handled together, and leaves room beside the largest.
	MaxBodyMemory = 192 << 20
	AllBodyMemory = 224 << 20
	// smallBodyMemory is what a body may take without waiting for others. Ordinary requests stay below it.
	smallBodyMemory = 256 << 10
	// maxUntrustedMemory limits a body from a caller who is not trusted yet.
	maxUntrustedMemory = 4 << 20
)

// BodyMemory estimates the bytes that a handler needs for a JSON body. The handler decodes it, encodes it for a command or quotes it
// in an error, and the store decodes it again. Validation parses one value at a time, and may split it into a list.
func BodyMemory(data []byte) int64 {
	const decodings, encodings = 3, 5
	const parsedByte = 32 // a byte can become an element of a []string, and then a parsed element
	return decodings*bounded.Cost(data, nil) + encodings*escapedLength(data) + parsedByte*int64(bounded.LongestString(data))
}

// escapedLength bounds the length of a text after encoding/json or %q has escaped it.
func escapedLength(data []byte) (n int64) {
	for _, b := range data {
		switch {
		case b == '<' || b == '>' || b == '&' || b >= 0x7f:
			n += int64(len(`\u003c`))
		case b == '\\':
			n += 3
		default:
			n++
		}
	}
	return n
}

// admitBody refuses a body that would take too much memory, and otherwise blocks until that memory is free. A client first waits for
// its own requests, so it keeps other clients waiting only for those that it has been admitted with.
func (s *Server) admitBody(c *call, data []byte) (release func(), err error) {
	memory := BodyMemory(data)
	switch {
	case memory <= smallBodyMemory, c.caller.kind == Member: // the handler that holds the memory may be waiting for that member
		return func() {}, nil
	case memory > MaxBodyMemory:
		return nil, tooCostlyBody(&bounded.LimitError{Cost: memory, Limit: MaxBodyMemory})
	case memory > maxUntrustedMemory && c.caller.kind&trusted == 0:
		return nil, tooCostlyBody(&bounded.LimitError{Cost: memory, Limit: maxUntrustedMemory})
	}
	client := c.caller.username
	switch {
	case c.caller.kind&trusted == 0:
		client = "" // new certificates cost them nothing
	case c.caller.kind == RestrictedClient:
		client = fmt.Sprint(c.caller.projects) // a team counts as one client
	}
	ctx := allowance.WithQueue(c.Context(), allowance.Queue{Length: MaxWaitingRequests, Timeout: s.bodyTime})
	return s.limits.bodyMemory.Take(ctx, client, memory, nil)
}

func tooCostlyBody(err error) error {
	return api.Errorf(api.TooLarge, "Request body has %v", err).WithHint(smallerRequestHint)
}

// MaxWaitingRequests limits the requests that wait for one allowance. Each keeps a connection with its buffers.
const MaxWaitingRequests = 100

// uploadContext returns the context in which an upload waits for the allowance of its project. An unread body blocks the other
// uploads on its HTTP/2 connection, possibly those that it waits for, so it waits only briefly. A member forwards each upload on a
// connection of its own.
func (c *call) uploadContext() context.Context {
	queue := allowance.Queue{Length: MaxWaitingRequests, Timeout: allowance.MaxWait}
	if c.ProtoMajor > 1 && !c.caller.forwarded {
		queue.Timeout = time.Minute
	}
	if stream, ok := c.Body.(*steadyStream); ok {
		queue.Waiting = func() (done func()) {
			stream.expireIn(queue.Timeout + transferTime)
			return func() { stream.expireIn(transferTime) }
		}
	}
	return allowance.WithQueue(c.Context(), queue)
}

package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"incusd/api"
	"incusd/internal/server/listen"
)

const (
	// smallAnswer is the largest answer, in bytes, that is encoded as a whole and has a Content-Length. A larger one
	// is sent while it is encoded.
	smallAnswer = 64 << 10
	// answerStep is how many bytes a client has to read within each answerTimeout.
	answerStep = 1 << 20
	// allAnswers is how many large answers may be on their way at the same time, and sourceAnswers how many of them
	// to one source. Each holds one encoded object in memory: mostly some KiB, and some MiB at most.
	allAnswers    = 64
	sourceAnswers = 32
)

// An answer is a body on its way to the client. held has the bytes that are not sent yet.
type answer struct {
	to     *steadyWriter
	status int
	held   []byte
	// begun is true when part of a large answer was sent. After that the answer can only be completed or truncated.
	begun bool
	// enter is called before the first part is sent, and may refuse.
	enter func() error
}

// Write implements io.Writer.
func (a *answer) Write(p []byte) (int, error) {
	if len(a.held)+len(p) <= smallAnswer {
		a.held = append(a.held, p...)
		return len(p), nil
	}
	if !a.begun {
		if err := a.enter(); err != nil {
			return 0, err
		}
		a.begun = true
		a.to.WriteHeader(a.status)
	}
	if _, err := a.to.Write(a.held); err != nil {
		return 0, err
	}
	a.held = a.held[:0]
	if len(p) > smallAnswer {
		return a.to.Write(p)
	}
	a.held = append(a.held, p...)
	return len(p), nil
}

// finish sends the remaining bytes. Without it the answer is not complete.
func (a *answer) finish() error {
	if !a.begun {
		a.to.Header().Set("Content-Length", strconv.Itoa(len(a.held)))
		a.to.WriteHeader(a.status)
	}
	_, err := a.to.Write(a.held)
	return err
}

// A steadyWriter gives the client new time for every answerStep bytes.
type steadyWriter struct {
	http.ResponseWriter
	left int // bytes left of the present step
	more func()
}

func (w *steadyWriter) Write(p []byte) (written int, err error) {
	for written < len(p) && err == nil {
		if w.left == 0 {
			w.more()
			w.left = answerStep
		}
		var n int
		n, err = w.ResponseWriter.Write(p[written:min(len(p), written+w.left)])
		written, w.left = written+n, w.left-n
	}
	return written, err
}

// Unwrap gives http.ResponseController the writer below.
func (w *steadyWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (s *Server) withWriteDeadlines(w http.ResponseWriter) *steadyWriter {
	return &steadyWriter{ResponseWriter: w, more: func() { s.limitAnswer(w) }}
}

// A truncatedError is the failure of an answer that was sent in part.
type truncatedError struct{ error }

func (c truncatedError) Unwrap() error { return c.error }

// errTooManyLarge says that the allowed number of large answers is on its way already.
var errTooManyLarge = errors.New("too many concurrent large responses")

// send writes an envelope while it encodes it. If a large answer has to wait for others, it holds nothing in memory
// meanwhile: send encodes it again when its turn has come. A truncatedError error says that part of the answer was sent.
// After any other error nothing was sent.
func (s *Server) send(w http.ResponseWriter, r *http.Request, status int, body api.Response, metadata any) error {
	w.Header().Set("Content-Type", "application/json")
	large := s.limits.answers.Share(listen.Source(r.RemoteAddr))
	defer large.Release()
	for {
		a := &answer{to: s.withWriteDeadlines(w), status: status, enter: func() error {
			if large.IsEmpty() && !large.TryAdd(1) {
				return errTooManyLarge
			}
			return nil
		}}
		err := writeEnvelope(a, body, metadata)
		if err == nil {
			err = a.finish()
		}
		switch {
		case a.begun && err != nil:
			return truncatedError{err}
		case !errors.Is(err, errTooManyLarge):
			return err
		}
		// No bytes are on their way, so the client's time must not run.
		_ = http.NewResponseController(w).SetWriteDeadline(time.Time{})
		ctx, cancel := context.WithTimeout(r.Context(), s.readTime)
		err = large.Wait(ctx)
		cancel()
		if err != nil {
			s.limitAnswer(w)
			return api.Errorf(api.TooMany, "Too many concurrent large responses").
				WithHint("retry when the pending responses have been read, or request less: omit recursion=, or add filter=")
		}
	}
}

// writeEnvelope writes one JSON object with all seven keys, and a newline. It does not escape HTML: the answer is not
// for browsers, and certificates and URLs stay readable.
func writeEnvelope(out io.Writer, body api.Response, metadata any) error {
	const end = "null}" // metadata is the last key
	var head bytes.Buffer
	body.Metadata = nil
	err := encoder(&head).Encode(body)
	if err != nil {
		return fmt.Errorf("encode the envelope: %w", err)
	}
	if _, err := out.Write(head.Bytes()[:head.Len()-len(end)]); err != nil {
		return err
	}
	if list, ok := metadata.(elements); ok {
		err = writeList(out, list)
	} else {
		err = encoder(out).Encode(metadata)
	}
	if err != nil {
		return fmt.Errorf("encode the response: %w", err)
	}
	_, err = io.WriteString(out, "}\n")
	return err
}

func writeList(out io.Writer, list elements) error {
	encoder := encoder(out)
	between := "["
	err := list(func(object any) error {
		if _, err := io.WriteString(out, between); err != nil {
			return err
		}
		between = ","
		return encoder.Encode(object)
	})
	if err != nil {
		return err
	}
	if between == "[" {
		_, err = io.WriteString(out, "[]")
	} else {
		_, err = io.WriteString(out, "]")
	}
	return err
}

// encoder writes values without the newline that json.Encoder puts after each.
func encoder(out io.Writer) *json.Encoder {
	e := json.NewEncoder(oneLine{out})
	e.SetEscapeHTML(false)
	return e
}

// oneLine leaves out a newline at the end of what is written. JSON has no raw newline within a value.
type oneLine struct{ io.Writer }

func (o oneLine) Write(p []byte) (int, error) {
	text := p
	if len(p) > 0 && p[len(p)-1] == '\n' {
		text = p[:len(p)-1]
	}
	if _, err := o.Writer.Write(text); err != nil {
		return 0, err
	}
	return len(p), nil
}

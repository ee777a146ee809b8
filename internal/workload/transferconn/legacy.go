package transferconn

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"incusd/api"
	"incusd/internal/host/archive"
	"incusd/internal/peer"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
)

// Members before command version 3 copy a root volume as one stream in the answer to a GET.
const (
	// LegacyPath is where a member serves that stream. The ID of the instance follows.
	LegacyPath = "/internal/instances/files/"
	// InconsistentParam is the query parameter that lets the container run while its volume is read.
	InconsistentParam = "allow_inconsistent"

	// WriteTimeout is how long a receiver may accept nothing. The source container may be frozen until then.
	WriteTimeout = time.Minute
	// readTimeout is how long a sender may send nothing. A dead connection is detected much earlier.
	readTimeout = 2 * time.Minute
)

// PullLegacy requests the root volume of an instance from its owner, and passes the stream to receive.
func PullLegacy(ctx context.Context, transport http.RoundTripper, owner *state.Member, id string, allowInconsistent bool, receive func(io.Reader) error) error {
	path := LegacyPath + id + "?" + InconsistentParam + "=" + strconv.FormatBool(allowInconsistent)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	response, err := peer.Open(ctx, transport, peer.Call{Method: http.MethodGet, Address: owner.Address, Path: path, Agent: peer.Agent})
	if err != nil {
		return err
	}
	defer response.Body.Close()
	err = receive(&timeoutReader{response.Body, func() {
		cancel(api.Errorf(api.Unavailable, "Cluster member %q sent no data for %s", owner.Name, readTimeout))
	}})
	switch cause := context.Cause(ctx); {
	case err != nil && cause != nil:
		return cause
	case errors.Is(err, archive.ErrInterrupted):
		return api.Errorf(api.Unavailable, "Cluster member %q interrupted the transfer", owner.Name).WithHint("check incus cluster list, then repeat the copy")
	}
	return err
}

// TimeoutWriter returns a writer that fails a write which has taken longer than WriteTimeout. It calls onTimeout at once,
// however long the write blocks, so that a frozen container can resume.
func TimeoutWriter(w io.Writer, onTimeout func()) io.Writer { return &timeoutWriter{w, onTimeout} }

type timeoutWriter struct {
	io.Writer
	onTimeout func()
}

func (w *timeoutWriter) Write(b []byte) (int, error) {
	timer := time.AfterFunc(WriteTimeout, w.onTimeout)
	n, err := w.Writer.Write(b)
	if !timer.Stop() && err == nil {
		err = fmt.Errorf("the receiver accepted no data for %s", WriteTimeout)
	}
	return n, err
}

// A timeoutReader calls onTimeout when a read blocks for readTimeout.
type timeoutReader struct {
	io.Reader
	onTimeout func()
}

func (r *timeoutReader) Read(b []byte) (int, error) {
	defer time.AfterFunc(readTimeout, r.onTimeout).Stop()
	return r.Reader.Read(b)
}

// ProgressReader returns a reader that reports the size and rate of a named stream once a second.
func ProgressReader(r io.Reader, name string, progress func(string)) io.Reader {
	return &progressReader{Reader: r, name: name, progress: progress, begun: time.Now()}
}

type progressReader struct {
	io.Reader
	name            string
	progress        func(string)
	read            int64
	begun, reported time.Time
}

func (r *progressReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.read += int64(n)
	if now := time.Now(); now.Sub(r.reported) >= time.Second {
		r.reported = now
		total := float64(r.read)
		r.progress(fmt.Sprintf("%s: %s (%s/s)", r.name, textfmt.DecimalSize(total), textfmt.DecimalSize(total/max(now.Sub(r.begun).Seconds(), 0.001))))
	}
	return n, err
}

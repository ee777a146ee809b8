// Package migration carries the stream of a volume from a sender to a receiver: between members, or between the pools of
// one. It bounds how long either side may stall, and reports progress. The format of the stream belongs to package storage.
package migration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"incusd/api"
	"incusd/internal/archive"
	"incusd/internal/peer"
	"incusd/internal/state"
)

const (
	// Path is where a member serves the root volume of an instance, whose ID follows.
	Path = "/internal/instances/files/"
	// InconsistentParam is the query parameter that lets the container run while its volume is read.
	InconsistentParam = "allow_inconsistent"

	// SnapshotParam is the query parameter with the ID of a snapshot to send instead.
	SnapshotParam = "snapshot"

	// VolumePath is where a member serves a custom volume, whose ID follows.
	VolumePath = "/internal/volumes/content/"

	// WriteTimeout is how long a receiver may accept nothing. The source container may be frozen until then.
	WriteTimeout = time.Minute
	// readTimeout is how long a sender may send nothing. A dead connection is detected much earlier.
	readTimeout = 2 * time.Minute
)

// A SendFunc writes a volume's stream.
type SendFunc func(ctx context.Context, stream io.Writer) error

// A ReceiveFunc creates a volume from its stream.
type ReceiveFunc func(ctx context.Context, stream io.Reader) error

// A Request names the root volume of an instance or, if Snapshot is set, one of its snapshots, by ID.
type Request struct {
	Instance, Snapshot string
	AllowInconsistent  bool
}

// Pull requests a volume from the owner of its instance, and passes the stream to receive.
func Pull(ctx context.Context, transport http.RoundTripper, owner *state.Member, r Request, receive ReceiveFunc) error {
	path := Path + r.Instance + "?" + url.Values{InconsistentParam: {strconv.FormatBool(r.AllowInconsistent)}, SnapshotParam: {r.Snapshot}}.Encode()
	return pull(ctx, transport, owner, path, receive)
}

// PullVolume is Pull for a custom volume or, unless snapshot is empty, its snapshot with that ID.
func PullVolume(ctx context.Context, transport http.RoundTripper, home *state.Member, volume, snapshot string, receive ReceiveFunc) error {
	return pull(ctx, transport, home, VolumePath+volume+"?"+url.Values{SnapshotParam: {snapshot}}.Encode(), receive)
}

func pull(ctx context.Context, transport http.RoundTripper, owner *state.Member, path string, receive ReceiveFunc) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	response, err := peer.Open(ctx, transport, peer.Call{Method: http.MethodGet, Address: owner.Address, Path: path, Agent: peer.Agent})
	if err != nil {
		return err
	}
	defer response.Body.Close()
	err = receive(ctx, &timeoutReader{response.Body, func() {
		cancel(api.Errorf(api.Unavailable, "Cluster member %q sent no data for %s", owner.Name, readTimeout))
	}})
	switch cause := context.Cause(ctx); {
	case err != nil && cause != nil:
		return cause
	case errors.Is(err, archive.ErrCutOff):
		return api.Errorf(api.Unavailable, "Cluster member %q interrupted the transfer", owner.Name).WithHint("check incus cluster list, then repeat the copy")
	}
	return err
}

// Pipe connects a sender and a receiver on this member. It returns the receiver's result when both have ended.
func Pipe(ctx context.Context, send SendFunc, receive ReceiveFunc) error {
	reader, writer := io.Pipe()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		writer.CloseWithError(send(ctx, writer))
	}()
	err := receive(ctx, reader)
	reader.CloseWithError(errors.New("the receiver has stopped"))
	<-sent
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
		r.progress(fmt.Sprintf("%s: %s (%s/s)", r.name, archive.Size(total), archive.Size(total/max(now.Sub(r.begun).Seconds(), 0.001))))
	}
	return n, err
}

package client

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coder/websocket"

	"incusd/api"
)

// cancelTimeout bounds the cancellation of a copy's operation, including the server's cleanup.
const cancelTimeout = 15 * time.Second

// A RemoteCopy copies between two clusters or standalone servers. Its methods block until the copy is on the target's disk.
// If they fail or their context ends, they cancel both operations.
type RemoteCopy struct {
	// Source and Target determine the projects. Target's target is the member that gets the copy.
	Source, Target *Client
	// Mode is api.ModePull, the default, api.ModePush or api.ModeRelay.
	Mode string
	// Address, if not empty, is tried before those that the listening side reports: the source in pull mode, the target in
	// push mode.
	Address string
	// Verify sets api.RemoteCopyPost.Verify for an instance.
	Verify bool
	// Intent is api.RemoteCopyPost.Intent.
	Intent string
	// Progress, if not nil, is called with every observed state of the target's operation.
	Progress func(*api.Operation)
}

// Instance copies an instance, or INSTANCE/SNAPSHOT. post describes the copy; of its Source, only the options are used.
func (r RemoteCopy) Instance(ctx context.Context, name string, post api.InstancesPost) error {
	parent, snapshot, isSnapshot := strings.Cut(name, "/")
	path := []string{"instances", parent}
	send := api.RemoteCopyPost{InstanceOnly: post.Source.InstanceOnly, AllowInconsistent: post.Source.AllowInconsistent, Verify: r.Verify}
	if isSnapshot {
		path, send.Name = append(path, "snapshots", snapshot), post.Name
	}
	r.Source = r.Source.WithTarget("") // a target would make it a move within the cluster
	return r.run(ctx, path, send, func(ctx context.Context, mode string, from api.RemoteOperation) (*api.Operation, error) {
		s := &post.Source
		s.Type, s.Mode, s.Operation, s.Certificate, s.Secrets = api.SourceMigration, mode, from.Operation, from.Certificate, from.Secrets
		return r.Target.CreateInstance(ctx, post)
	})
}

// Volume copies a custom volume, or VOLUME/SNAPSHOT, to a pool. source has its pool and name, and the options.
func (r RemoteCopy) Volume(ctx context.Context, source api.StorageVolumeSource, pool string, post api.StorageVolumesPost) error {
	parent, snapshot, isSnapshot := strings.Cut(source.Name, "/")
	path, send := r.Source.volumePath(source.Pool, parent), api.RemoteCopyPost{Name: parent, VolumeOnly: source.VolumeOnly}
	if isSnapshot {
		path, send.Name = append(path, "snapshots", snapshot), snapshot
	}
	return r.run(ctx, path, send, func(ctx context.Context, mode string, from api.RemoteOperation) (*api.Operation, error) {
		body := struct {
			api.StorageVolumesPost
			Source api.StorageVolumeSource `json:"source"`
		}{post, api.StorageVolumeSource{
			Type: api.SourceMigration, Mode: mode, Operation: from.Operation, Certificate: from.Certificate, Secrets: from.Secrets,
			VolumeOnly: source.VolumeOnly, Refresh: source.Refresh, RefreshExcludeOlder: source.RefreshExcludeOlder,
		}}
		return r.Target.begin(ctx, http.MethodPost, body, "", "storage-pools", pool, "volumes", api.VolumeCustom)
	})
}

// DeleteMovedInstance deletes the source of a RemoteCopy with api.IntentMove. The operation fails with api.Conflict if the instance
// has changed since that began. A server before 0.6.0 deletes it regardless.
func (c *Client) DeleteMovedInstance(ctx context.Context, name string) (*api.Operation, error) {
	reply, err := c.Query(ctx, http.MethodDelete, c.path(url.Values{"moved": {"1"}}, "instances", name), nil, "")
	if err != nil {
		return nil, err
	}
	return reply.Operation()
}

// DeleteMovedStorageVolume is DeleteMovedInstance for a custom volume.
func (c *Client) DeleteMovedStorageVolume(ctx context.Context, pool, name string) error {
	_, err := c.Query(ctx, http.MethodDelete, c.path(url.Values{"moved": {"1"}}, c.volumePath(pool, name)...), nil, "")
	return err
}

// A receiveFunc starts the target's operation. from is empty in push mode.
type receiveFunc func(ctx context.Context, mode string, from api.RemoteOperation) (*api.Operation, error)

func (r RemoteCopy) run(ctx context.Context, path []string, send api.RemoteCopyPost, receive receiveFunc) error {
	source := func(to *api.RemoteOperation) (*copySide, error) {
		send.Migration, send.Target, send.Intent = true, to, r.Intent
		op, err := r.Source.begin(ctx, http.MethodPost, send, "", path...)
		return watchSide(ctx, r.Source, op, err, nil)
	}
	target := func(from *api.RemoteOperation) (*copySide, error) {
		mode := api.ModePull
		if from == nil {
			mode, from = api.ModePush, &api.RemoteOperation{}
		}
		op, err := receive(ctx, mode, *from)
		return watchSide(ctx, r.Target, op, err, r.Progress)
	}
	switch cmp.Or(r.Mode, api.ModePull) {
	case api.ModePull:
		listener, dialer, err := r.connect(ctx, "source", r.Source, source, target)
		return conclude(ctx, listener, dialer, err)
	case api.ModePush:
		listener, dialer, err := r.connect(ctx, "target", r.Target, target, source)
		return conclude(ctx, dialer, listener, err)
	case api.ModeRelay:
		return relayCopy(ctx, source, target)
	}
	return api.Errorf(api.BadRequest, "Invalid transfer mode %q", r.Mode).WithHint("use pull, push or relay")
}

// A startFunc starts one side of a copy. It listens if peer is nil.
type startFunc func(peer *api.RemoteOperation) (*copySide, error)

// connect starts the listener, and lets the dialer try its addresses. It returns when the dialer has ended, with the sides
// that have been started.
func (r RemoteCopy) connect(ctx context.Context, role string, server *Client, listen, dial startFunc) (listener, dialer *copySide, err error) {
	info, _, err := server.WithTarget("").Server(ctx)
	if err != nil {
		return nil, nil, err
	}
	addresses := slices.DeleteFunc(info.Environment.Addresses, func(address string) bool { return address == r.Address })
	if r.Address != "" {
		addresses = slices.Insert(addresses, 0, r.Address)
	}
	if len(addresses) == 0 {
		return nil, nil, api.Errorf(api.NoAddress, "The %s server isn't listening on the network", role).WithHint("set its core.https_address, or use --mode relay")
	}
	if listener, err = listen(nil); err != nil {
		return nil, nil, err
	}
	var failures []string
	for _, address := range addresses {
		operation := (&url.URL{Scheme: "https", Host: address, Path: "/1.0/operations/" + listener.op.ID}).String()
		if dialer, err = dial(&api.RemoteOperation{Operation: operation, Certificate: info.Environment.Certificate, Secrets: listener.secrets()}); err != nil {
			return listener, nil, err
		}
		if err = dialer.wait(ctx); !errors.Is(err, api.RemoteUnreachable) {
			return listener, dialer, nil
		}
		failures = append(failures, err.Error())
	}
	unreachable := *api.AsError(err)
	unreachable.Message = strings.Join(failures, "; ")
	return listener, dialer, &unreachable
}

// relayCopy starts both sides as listeners, and joins their sockets.
func relayCopy(ctx context.Context, startSource, startTarget startFunc) error {
	source, err := startSource(nil)
	if err != nil {
		return err
	}
	target, err := startTarget(nil)
	if err != nil {
		return conclude(ctx, source, nil, err)
	}
	// The sockets outlive ctx, so that a cancellation reaches the other side.
	relaying, stop := context.WithCancel(context.WithoutCancel(ctx))
	var pumps sync.WaitGroup
	defer pumps.Wait()
	defer stop()
	var pairs [][2]*websocket.Conn
	for _, name := range []string{api.SocketControl, api.SocketData} {
		from, err := source.socket(ctx, name)
		if err != nil {
			return conclude(ctx, source, target, err)
		}
		defer from.CloseNow()
		to, err := target.socket(ctx, name)
		if err != nil {
			return conclude(ctx, source, target, err)
		}
		defer to.CloseNow()
		pairs = append(pairs, [2]*websocket.Conn{from, to})
	}
	for _, pair := range pairs { // only now, or a side that refuses the first message would also refuse its second socket
		pumps.Go(func() { pump(relaying, pair[0], pair[1]) })
		pumps.Go(func() { pump(relaying, pair[1], pair[0]) })
	}
	_ = target.wait(ctx) // conclude reports the result
	return conclude(ctx, source, target, nil)
}

// pump forwards messages until either socket fails, and then closes both.
func pump(ctx context.Context, from, to *websocket.Conn) {
	defer from.CloseNow()
	defer to.CloseNow()
	buffer := make([]byte, 256<<10)
	for {
		kind, reader, err := from.Reader(ctx)
		if err != nil {
			return
		}
		writer, err := to.Writer(ctx, kind)
		if err != nil {
			return
		}
		if _, err := io.CopyBuffer(writer, reader, buffer); err != nil || writer.Close() != nil {
			return
		}
	}
}

// conclude ends the sides that have been started, and returns the result of the copy. err is a failure outside of them.
func conclude(ctx context.Context, source, target *copySide, err error) error {
	if err == nil {
		awaitOther(ctx, source, target)
	}
	var ends sync.WaitGroup
	var causes []error // those that have ended by themselves come first
	for _, side := range []*copySide{target, source} {
		if side != nil && side.hasEnded() {
			causes = append(causes, side.err)
		}
	}
	for _, side := range []*copySide{target, source} {
		if side != nil {
			ends.Go(side.stop)
		}
	}
	ends.Wait()
	switch {
	case target != nil && target.succeeded():
		return nil
	case ctx.Err() != nil:
		return ended(ctx)
	case err != nil:
		return err
	}
	causes = append(causes, target.err, source.err)
	for _, cause := range causes {
		if errors.Is(cause, api.NotImplemented) { // the error of an Incus server is less precise
			return cause
		}
	}
	return cmp.Or(causes...)
}

// awaitOther lets the second side end by itself once the first has. After a failure, it gets only a moment.
func awaitOther(ctx context.Context, source, target *copySide) {
	if !source.succeeded() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Second)
		defer cancel()
	}
	_, _ = target.wait(ctx), source.wait(ctx)
}

// A copySide is the operation of the source or the target, whose end is being awaited.
type copySide struct {
	client *Client
	op     *api.Operation
	// err is set before done is closed. abandon gives up the wait.
	done    chan struct{}
	err     error
	abandon context.CancelFunc
}

// watchSide starts waiting for an operation at once, since its result is kept only briefly. The caller must wait for its end,
// or call stop.
func watchSide(ctx context.Context, c *Client, op *api.Operation, err error, progress func(*api.Operation)) (*copySide, error) {
	if err != nil {
		return nil, err
	}
	if op == nil {
		return nil, errors.New("the server returned no operation for the copy")
	}
	ctx, abandon := context.WithCancel(context.WithoutCancel(ctx))
	s := &copySide{client: c.WithTarget(""), op: op, done: make(chan struct{}), abandon: abandon}
	go func() {
		defer close(s.done)
		defer abandon()
		_, s.err = s.client.Wait(ctx, op, progress)
	}()
	return s, nil
}

func (s *copySide) secrets() map[string]string {
	secrets := map[string]string{}
	for _, name := range []string{api.SocketControl, api.SocketData} {
		secrets[name], _ = s.op.Metadata[name].(string)
	}
	return secrets
}

func (s *copySide) socket(ctx context.Context, name string) (*websocket.Conn, error) {
	conn, err := s.client.socket(ctx, s.client.path(url.Values{"secret": {s.secrets()[name]}}, "operations", s.op.ID, "websocket"), func() {})
	if err == nil {
		conn.SetReadLimit(-1) // messages are forwarded while they arrive
	}
	return conn, err
}

func (s *copySide) wait(ctx context.Context) error {
	select {
	case <-s.done:
		return s.err
	case <-ctx.Done():
		return ended(ctx)
	}
}

func (s *copySide) hasEnded() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}

func (s *copySide) succeeded() bool { return s.hasEnded() && s.err == nil }

// stop cancels the operation unless it has ended, and waits for that.
func (s *copySide) stop() {
	if s.hasEnded() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), cancelTimeout)
	defer cancel()
	_ = s.client.CancelOperation(ctx, s.op.ID) // otherwise the operation times out by itself
	_ = s.wait(ctx)
	if !s.hasEnded() {
		s.abandon()
		<-s.done
		s.err = api.Errorf(api.OutcomeUnknown, "Operation %s has not ended", s.op.ID).WithHint("see incus operation list on both servers")
	}
}

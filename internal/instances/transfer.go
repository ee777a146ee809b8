package instances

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
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/storage"
)

// PathFiles is the path at which a member sends the files of an instance to another one; the instance's ID comes after it.
const PathFiles = "/internal/instances/files/"

// InconsistentParam is the parameter that lets the instance change its files while they are sent.
const InconsistentParam = "allow_inconsistent"

// silence is how long a member may send nothing. A connection that is dead is noticed much earlier.
const silence = 2 * time.Minute

// Send sends the files of an instance of this member to the one that makes a copy. A container that runs stands still
// meanwhile where its storage pool needs that.
func (s *Service) Send(ctx context.Context, id string, inconsistent bool, to io.Writer) error {
	view, i, err := s.find(ctx, id)
	if err != nil {
		return err
	}
	if i.MemberID != s.cfg.Store.ID() {
		return api.Errorf(api.Unavailable, "This member does not have the instance").WithHint("try again")
	}
	l, err := s.lend(id)
	if err != nil {
		return err
	}
	defer l.end()
	_, pool, files, err := s.root(view, i)
	if err != nil {
		return err
	}
	if _, err := l.settle(ctx, i, pool, inconsistent); err != nil {
		return err
	}
	return s.cfg.Roots.SendRoot(ctx, pool, files, &prompt{to, l.end}, l.end)
}

// TakeTime is how long a receiver may take nothing of what is sent to it. A container may stand still until then.
const TakeTime = time.Minute

// prompt is a writer to a receiver that must not stall, since a container may stand still until it has everything. If it
// does, free lets the container go on at once, however long the writer hangs, and the stream fails.
type prompt struct {
	io.Writer
	free func()
}

func (p *prompt) Write(b []byte) (int, error) {
	stalled := time.AfterFunc(TakeTime, p.free)
	n, err := p.Writer.Write(b)
	if !stalled.Stop() && err == nil {
		err = fmt.Errorf("the receiver has taken nothing for %s", TakeTime)
	}
	return n, err
}

// fetch makes the files of a new instance of those that another member sends.
func (s *Service) fetch(ctx context.Context, view *raftstore.View, source, i *state.Instance, inconsistent bool, progress func(string)) error {
	m, ok := view.Member(source.MemberID)
	if !ok || m.Offline {
		return api.Errorf(api.MemberOffline, "The member that has %s is offline", source.Name)
	}
	_, pool, root, err := s.root(view, i)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	path := PathFiles + source.ID + "?" + url.Values{InconsistentParam: {strconv.FormatBool(inconsistent)}}.Encode()
	answer, err := peer.Open(ctx, s.cfg.Peer(m), peer.Call{Method: http.MethodGet, Address: m.Address, Path: path, Agent: peer.Agent})
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	from := &patient{answer.Body, func() {
		cancel(api.Errorf(api.Unavailable, "Cluster member %q has sent nothing for %s", m.Name, silence))
	}}
	err = s.cfg.Roots.ReceiveRoot(ctx, pool, root, arriving(source.Name, progress)(from))
	switch why := context.Cause(ctx); {
	case err != nil && why != nil:
		return why
	case errors.Is(err, archive.ErrCutOff):
		return api.Errorf(api.Unavailable, "Cluster member %q has stopped sending them", m.Name).WithHint("see incus cluster list; then copy it again")
	}
	return err
}

// pass brings files from one storage pool of this member to another, or to the same one.
func (s *Service) pass(ctx context.Context, there storage.Pool, files storage.Root, here storage.Pool, root storage.Root, free func(), watch func(io.Reader) io.Reader) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out, in := io.Pipe()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		in.CloseWithError(s.cfg.Roots.SendRoot(ctx, there, files, in, free))
	}()
	err := s.cfg.Roots.ReceiveRoot(ctx, here, root, watch(out))
	out.CloseWithError(errors.New("the receiver has ended"))
	<-sent
	return err
}

// patient is a reader that gives up after a silence.
type patient struct {
	io.Reader
	giveUp func()
}

func (p *patient) Read(b []byte) (int, error) {
	defer time.AfterFunc(silence, p.giveUp).Stop()
	return p.Reader.Read(b)
}

// arriving returns a function that makes a reader tell progress, once a second, how much of an instance has arrived.
func arriving(name string, progress func(string)) func(io.Reader) io.Reader {
	return func(from io.Reader) io.Reader {
		return &counted{Reader: from, name: name, progress: progress, begun: time.Now()}
	}
}

type counted struct {
	io.Reader
	name        string
	progress    func(string)
	read        int64
	begun, told time.Time
}

func (c *counted) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	c.read += int64(n)
	if now := time.Now(); now.Sub(c.told) >= time.Second {
		c.told = now
		all := float64(c.read)
		c.progress(fmt.Sprintf("%s: %s (%s/s)", c.name, archive.Size(all), archive.Size(all/max(now.Sub(c.begun).Seconds(), 0.001))))
	}
	return n, err
}

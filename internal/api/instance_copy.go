package api

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"net/http"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/instances"
	"incusd/internal/operations"
	"incusd/internal/placement"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// wantsCopy reports whether a request for a new instance is about a copy. The body can be read again afterwards.
func wantsCopy(c *call) (post api.InstancesPost, wants bool) {
	data, err := io.ReadAll(c.Body)
	c.Body = io.NopCloser(io.MultiReader(bytes.NewReader(data), failing{err}))
	return post, err == nil && unmarshal(data, &post) == nil && post.Source.Type == "copy"
}

// failing is the end of a body: the error that reading it has met, if any.
type failing struct{ err error }

func (f failing) Read([]byte) (int, error) { return 0, cmp.Or(f.err, io.EOF) }

// instanceCopy copies an instance. The member that gets the copy makes it, and answers.
func (s *Server) instanceCopy(c *call, view *raftstore.View, project string, post api.InstancesPost) (reply, error) {
	from, err := s.copySource(c, view, project, post)
	if err != nil {
		return reply{}, err
	}
	former, exists := view.InstanceNamed(project, post.Name)
	refresh := exists && post.Source.Refresh
	var m *state.Member
	switch {
	case refresh && former.ID == from.ID:
		return reply{}, api.Errorf(api.BadRequest, "An instance cannot be a copy of itself")
	case refresh:
		m, err = s.having(c, view, former)
	default:
		m, err = s.place(c, view, func(target string) (*state.Member, error) {
			return placement.ChooseForCopy(view.View, project, target, from)
		})
	}
	if err != nil || m != nil {
		return s.forward(c, m), err
	}
	by := c.caller.requestor()
	source := instances.CopySource{ID: from.ID, Inconsistent: post.Source.AllowInconsistent}
	if refresh {
		if now, ok := s.cfg.Instances.States(c.Context(), former.ID, false)[former.ID]; ok && now.StatusCode != api.Stopped {
			return reply{}, api.Errorf(api.BadRequest, "Instance is running").WithHint("stop it first: incus stop %s", former.Name)
		}
		return s.copying(former, from, func(ctx context.Context, progress func(string)) error {
			return s.cfg.Instances.Refresh(ctx, source, former.ID, by, progress)
		})
	}
	warnAboutInstance(c, view, project, instances.Show(view, from, nil).InstancePut, post.InstancePut)
	draft, err := s.cfg.Instances.DraftCopy(c.Context(), view, from, project, post)
	if err != nil {
		return reply{}, err
	}
	return s.copying(draft, from, func(ctx context.Context, progress func(string)) error {
		return s.cfg.Instances.Copy(ctx, source, draft, post.Start, by, progress)
	})
}

// copying answers that an operation about an instance and its source has begun.
func (s *Server) copying(i, from *state.Instance, do func(ctx context.Context, progress func(string)) error) (reply, error) {
	about := map[string][]string{"instances": {i.URL(), from.URL()}}
	return begun(s.cfg.Operations.RunIn(i.Project, "Creating instance", about, false, func(ctx context.Context, op *operations.Op) error {
		return do(ctx, func(text string) { op.SetMetadata(map[string]any{"fs_progress": text}) })
	}))
}

// having returns the member that has an instance; nil if it is this one.
func (s *Server) having(c *call, view *raftstore.View, i *state.Instance) (*state.Member, error) {
	m, ok := view.Member(i.MemberID)
	if !ok || m.ID == s.cfg.Store.ID() {
		return nil, nil
	}
	return s.other(c, view, m.Name)
}

// copySource returns the instance that a request wants to copy into a project.
func (s *Server) copySource(c *call, view *raftstore.View, project string, post api.InstancesPost) (*state.Instance, error) {
	source := post.Source
	project = cmp.Or(source.Project, project)
	switch {
	case source.Source == "":
		return nil, api.Errorf(api.BadRequest, "Must specify a source instance")
	case strings.Contains(source.Source, "/"):
		return nil, api.Errorf(api.NotImplemented, "Instances have no snapshots yet that could be copied").WithHint("copy the instance itself")
	case source.Refresh && post.Name == "":
		return nil, api.Errorf(api.BadRequest, "A copy that is to be refreshed needs a name")
	}
	if err := c.caller.mayUse(project); err != nil {
		return nil, err
	}
	from, there := view.InstanceNamed(project, source.Source)
	if !there {
		return nil, unlessStale(view, api.Errorf(api.NotFound, "Failed to fetch instance %q in project %q: Instance not found", source.Source, project).WithHint("see incus list"))
	}
	if m, ok := view.Member(from.MemberID); ok && m.Offline {
		return nil, api.Errorf(api.MemberOffline, "Cluster member %q is offline, and has the files of %s", m.Name, from.Name)
	}
	return from, nil
}

// instanceSend sends the files of an instance to the member that makes a copy: GET /internal/instances/files/ID.
func (s *Server) instanceSend(c *call) (reply, error) {
	inconsistent, err := boolean(c, instances.InconsistentParam)
	if err != nil {
		return reply{}, err
	}
	return s.lasting(c, func(w http.ResponseWriter, r *http.Request) {
		body := &taken{ResponseWriter: w}
		err := s.cfg.Instances.Send(r.Context(), c.name("id"), inconsistent, body)
		switch {
		case err != nil && !body.begun:
			s.fail(w, r, err)
		case err != nil: // the stream says so, too, or ends without its last words
			s.cfg.Log.Warn("the files of an instance were not sent to their end", "instance", c.name("id"), "err", err)
		}
	}), nil
}

// taken is an answer to a member that takes each part in time. How long it takes to make the next part does not count.
type taken struct {
	http.ResponseWriter
	begun bool
}

func (t *taken) Write(p []byte) (int, error) {
	t.begun = true
	to := http.NewResponseController(t.ResponseWriter)
	_ = to.SetWriteDeadline(time.Now().Add(instances.TakeTime)) // some of the writers that tests use do not know deadlines
	n, err := t.ResponseWriter.Write(p)
	_ = to.SetWriteDeadline(time.Time{})
	return n, err
}

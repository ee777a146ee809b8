package api

import (
	"cmp"
	"context"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/images"
	"incusd/internal/instances"
	"incusd/internal/instances/validate"
	"incusd/internal/operations"
	"incusd/internal/placement"
	"incusd/internal/raftstore"
	"incusd/internal/runtime"
	"incusd/internal/state"
)

// Instances has the containers of this member; see *instances.Service.
type Instances interface {
	Draft(ctx context.Context, view *raftstore.View, project string, post api.InstancesPost, by *api.EventRequestor, progress func(string)) (*state.Instance, error)
	DraftCopy(ctx context.Context, view *raftstore.View, from *state.Instance, project string, post api.InstancesPost) (*state.Instance, error)
	Copy(ctx context.Context, from instances.CopySource, i *state.Instance, start bool, by *api.EventRequestor, progress func(string)) error
	Refresh(ctx context.Context, from instances.CopySource, id string, by *api.EventRequestor, progress func(string)) error
	Send(ctx context.Context, id string, inconsistent bool, to io.Writer) error
	Create(ctx context.Context, i *state.Instance, start bool, by *api.EventRequestor, progress func(string)) error
	Update(ctx context.Context, id string, change func(api.Instance) (api.InstancePut, error), by *api.EventRequestor) error
	Rename(ctx context.Context, id, name string, by *api.EventRequestor) error
	Delete(ctx context.Context, id string, by *api.EventRequestor) error
	Rebuild(ctx context.Context, id string, source api.InstanceSource, by *api.EventRequestor, progress func(string)) error
	Publish(ctx context.Context, id string, p images.Publication, by *api.EventRequestor, progress func(string)) (fingerprint string, err error)
	SetState(ctx context.Context, id string, put api.InstanceStatePut, by *api.EventRequestor) error
	States(ctx context.Context, id string, usage bool) map[string]api.InstanceState
	AdaptUsers(ctx context.Context, project, profile string) (map[string]string, error)
	Metrics(ctx context.Context, view *raftstore.View, i *state.Instance) ([]runtime.Metric, error)
	Command(view *raftstore.View, i *state.Instance, post api.InstanceExecPost) (runtime.Command, error)
	Exec(ctx context.Context, i *state.Instance, c runtime.Command) (*runtime.Process, error)
	Files(ctx context.Context, i *state.Instance) (io.ReadWriteCloser, error)
	Console(i *state.Instance) (runtime.Terminal, error)
	ConsoleLog(i *state.Instance) ([]byte, error)
	ClearConsoleLog(i *state.Instance) error
	Metadata(ctx context.Context, i *state.Instance) (api.ImageMetadata, error)
	UpdateMetadata(ctx context.Context, i *state.Instance, change func(api.ImageMetadata) (api.ImageMetadata, error)) error
	Templates(ctx context.Context, i *state.Instance) ([]string, error)
	Template(ctx context.Context, i *state.Instance, name string) ([]byte, error)
	SetTemplate(ctx context.Context, i *state.Instance, name string, text []byte) error
	DeleteTemplate(ctx context.Context, i *state.Instance, name string) error
	Log(i *state.Instance) ([]byte, error)
	Record(ctx context.Context, i *state.Instance, name string) (io.WriteCloser, error)
	Recorded(ctx context.Context, i *state.Instance) ([]string, error)
	OpenRecorded(ctx context.Context, i *state.Instance, name string) (io.ReadSeekCloser, error)
	DeleteRecorded(ctx context.Context, i *state.Instance, name string) error
}

const (
	// pathStates is where a member says what its instances are doing.
	pathStates = "/internal/instances/states"
	// stateTimeout is how long another member may take for that, and wakeTimeout for any answer: one that is stuck must not
	// delay the list of the others.
	stateTimeout = 5 * time.Second
	wakeTimeout  = 600 * time.Millisecond
)

// instanceTag returns the value from which an instance's ETag is made.
func instanceTag(i api.Instance) any {
	return []any{i.Architecture, i.Config, i.Devices, i.Ephemeral, i.Profiles, i.Description}
}

func instancePart(i api.Instance) api.InstancePut { return i.InstancePut }

// instancesGet lists the instances of a project: GET /1.0/instances.
func (s *Server) instancesGet(c *call) (reply, error) {
	shown := c.recursive() || c.param("filter") != ""
	var awake func() []*state.Member
	if shown {
		awake = s.wake(c.Context(), s.online(s.cfg.Store.Local())) // if the leader is stuck, too, the user waits for both at once
	}
	view, scope, err := s.scoped(c)
	if err != nil {
		return reply{}, err
	}
	rows := inProjects(c, scope, (*state.Instance).URL, func(project string, _ bool) []*state.Instance { return view.Instances(project) })
	var now map[string]api.InstanceState
	full := c.param("recursion") == "2"
	if shown {
		now = s.statesOf(c.Context(), awake, rows, full)
	}
	var list any
	if full {
		list, err = listed(c, rows, (*state.Instance).URL, func(i *state.Instance) api.InstanceFull { return instances.ShowFull(view, i, stateIn(now, i)) })
	} else {
		list, err = listed(c, rows, (*state.Instance).URL, func(i *state.Instance) api.Instance { return instances.Show(view, i, stateIn(now, i)) })
	}
	return ok(view, list), err
}

func stateIn(all map[string]api.InstanceState, i *state.Instance) *api.InstanceState {
	if now, ok := all[i.ID]; ok {
		return &now
	}
	return nil
}

// states asks the members that have the instances what those are doing. Members that do not answer in time are left out.
func (s *Server) states(ctx context.Context, view *raftstore.View, rows []*state.Instance, usage bool) map[string]api.InstanceState {
	others := slices.DeleteFunc(s.online(view), func(m *state.Member) bool { return !hasOne(rows, m) })
	return s.statesOf(ctx, s.wake(ctx, others), rows, usage)
}

func hasOne(rows []*state.Instance, m *state.Member) bool {
	return slices.ContainsFunc(rows, func(i *state.Instance) bool { return i.MemberID == m.ID })
}

// wake begins to ask members whether they answer at all. The function that it returns waits until that is known, and
// returns those that do.
func (s *Server) wake(ctx context.Context, members []*state.Member) func() []*state.Member {
	awake := make(chan []*state.Member, 1)
	go func() { awake <- slices.Collect(maps.Keys(askWithin[[]string](ctx, s, wakeTimeout, members, "/"))) }()
	return func() []*state.Member { return <-awake }
}

// statesOf is states for members that wake asks already.
func (s *Server) statesOf(ctx context.Context, awake func() []*state.Member, rows []*state.Instance, usage bool) map[string]api.InstanceState {
	query := url.Values{"usage": {strconv.FormatBool(usage)}}
	if len(rows) == 1 {
		query.Set("id", rows[0].ID)
	}
	all := map[string]api.InstanceState{}
	if slices.ContainsFunc(rows, func(i *state.Instance) bool { return i.MemberID == s.cfg.Store.ID() }) {
		all = s.cfg.Instances.States(ctx, query.Get("id"), usage)
	}
	having := slices.DeleteFunc(awake(), func(m *state.Member) bool { return !hasOne(rows, m) })
	for _, theirs := range askWithin[map[string]api.InstanceState](ctx, s, stateTimeout, having, pathStates+"?"+query.Encode()) {
		maps.Copy(all, theirs)
	}
	return all
}

// statesGet says to another member what the instances of this one are doing: GET /internal/instances/states.
func (s *Server) statesGet(c *call) (reply, error) {
	usage, err := boolean(c, "usage")
	if err != nil {
		return reply{}, err
	}
	return reply{metadata: s.cfg.Instances.States(c.Context(), c.param("id"), usage)}, nil
}

// findInstance returns the instance that the path names.
func (s *Server) findInstance(c *call) (*raftstore.View, *state.Instance, error) {
	if strings.Contains(c.name("name"), "/") {
		return nil, nil, api.Errorf(api.BadRequest, "Invalid instance name")
	}
	view, project, err := s.changing(c)
	if err != nil {
		return nil, nil, err
	}
	i, ok := view.InstanceNamed(project, c.name("name"))
	if !ok {
		return nil, nil, unlessStale(view, api.Errorf(api.NotFound, "Failed to fetch instance %q in project %q: Instance not found", c.name("name"), project).
			WithHint("see incus list --all-projects"))
	}
	return view, i, nil
}

// instanceGet shows an instance: GET /1.0/instances/NAME.
func (s *Server) instanceGet(c *call) (reply, error) {
	view, i, err := s.findInstance(c)
	if err != nil {
		return reply{}, err
	}
	now := stateIn(s.states(c.Context(), view, []*state.Instance{i}, c.recursive()), i)
	shown := instances.ShowFull(view, i, now)
	if c.recursive() {
		return ok(view, shown).tag(instanceTag(shown.Instance)), nil
	}
	return ok(view, shown.Instance).tag(instanceTag(shown.Instance)), nil
}

// instanceStateGet says what an instance is doing: GET /1.0/instances/NAME/state.
func (s *Server) instanceStateGet(c *call) (reply, error) {
	view, i, err := s.findInstance(c)
	if err != nil {
		return reply{}, err
	}
	now := stateIn(s.states(c.Context(), view, []*state.Instance{i}, true), i)
	return ok(view, instances.ShowFull(view, i, now).State), nil
}

// instancesPost makes an instance: POST /1.0/instances. Another member may get it; then that member answers.
func (s *Server) instancesPost(c *call) (reply, error) {
	view, project, err := s.changing(c)
	if err != nil {
		return reply{}, err
	}
	if err := c.mayTarget(view, project); err != nil {
		return reply{}, err
	}
	if strings.HasPrefix(c.Header.Get("Content-Type"), "application/octet-stream") {
		return reply{}, api.Errorf(api.NotImplemented, "Backups of instances cannot be imported yet").
			WithHint("an image can: incus image import --help")
	}
	if post, ok := wantsCopy(c); ok {
		return s.instanceCopy(c, view, project, post)
	}
	m, err := s.place(c, view, func(target string) (*state.Member, error) { return placement.Choose(view.View, project, target) })
	if err != nil || m != nil {
		return s.forward(c, m), err
	}
	post, err := decode[api.InstancesPost](c)
	if err != nil {
		return reply{}, err
	}
	by := c.caller.requestor()
	if post.Name == "" {
		post.Name = instances.NewName(view, project)
	}
	post.Config = placement.RecordTarget(post.Config, c.param("target"))
	warnAboutInstance(c, view, project, api.InstancePut{}, post.InstancePut)
	var draft *state.Instance
	if post.Source.Server == "" { // else the image may have to be downloaded, which takes too long for this answer
		if draft, err = s.cfg.Instances.Draft(c.Context(), view, project, post, by, func(string) {}); err != nil {
			return reply{}, err
		}
	} else if err := cmp.Or(view.PermitOneMore(project), validate.Name(view.View, project, post.Name), instances.CheckType(post.InstanceType)); err != nil {
		return reply{}, err
	}
	return s.onInstance("Creating instance", &state.Instance{Project: project, Name: post.Name}, func(ctx context.Context, op *operations.Op) error {
		i := draft
		if i == nil {
			download := func(text string) { op.SetMetadata(map[string]any{"download_progress": text}) }
			var err error
			if i, err = s.cfg.Instances.Draft(ctx, view, project, post, by, download); err != nil {
				return err
			}
		}
		unpack := func(text string) { op.SetMetadata(map[string]any{"create_instance_from_image_unpack_progress": text}) }
		return s.cfg.Instances.Create(ctx, i, post.Start, by, unpack)
	})
}

// place returns the member that choose selects for a new instance, or nil if that is this member.
func (s *Server) place(c *call, view *raftstore.View, choose func(target string) (*state.Member, error)) (*state.Member, error) {
	if c.caller.forwarded { // another member has chosen this one
		return nil, nil
	}
	m, err := choose(s.on(c, view))
	if err != nil || m == nil {
		return nil, err
	}
	return s.other(c, view, m.Name)
}

// onInstance answers that an operation about an instance has begun.
func (s *Server) onInstance(description string, i *state.Instance, do func(ctx context.Context, op *operations.Op) error) (reply, error) {
	return begun(s.cfg.Operations.RunIn(i.Project, description, map[string][]string{"instances": {i.URL()}}, false, do))
}

// instanceHandler answers a call about an instance of this member.
type instanceHandler func(*Server, *call, *raftstore.View, *state.Instance) (reply, error)

// whereItIs lets the member answer that has the instance.
func whereItIs(handle instanceHandler) handler { return there((*Server).forward, handle) }

// whereItsFilesAre is whereItIs for what may take as long as the client wants.
func whereItsFilesAre(handle instanceHandler) handler {
	return there((*Server).forwardPatiently, handle)
}

func there(forward func(*Server, *call, *state.Member) reply, handle instanceHandler) handler {
	return func(s *Server, c *call) (reply, error) {
		view, i, err := s.findInstance(c)
		if err != nil {
			return reply{}, err
		}
		if m, err := s.having(c, view, i); err != nil || m != nil {
			return forward(s, c, m), err
		}
		return handle(s, c, view, i)
	}
}

// instancePut changes an instance: PUT and PATCH /1.0/instances/NAME. The answer to a PATCH comes when it is done.
func (s *Server) instancePut(c *call, view *raftstore.View, i *state.Instance) (reply, error) {
	next, err := change(c, instancePart, instanceTag)
	if err != nil {
		return reply{}, err
	}
	put, err := next(instances.Show(view, i, nil))
	switch {
	case err != nil:
		return reply{}, err
	case put.Restore != "": // must not count as a request to empty the instance's configuration
		return reply{}, api.Errorf(api.NotImplemented, "Snapshots of instances cannot be restored yet").
			WithHint("before a risky change, copy the stopped instance: incus copy %s %s-before", i.Name, i.Name)
	}
	if err := validate.Profiles(view.View, i.Project, put.Profiles); err != nil {
		return reply{}, err
	}
	warnAboutInstance(c, view, i.Project, instances.Show(view, i, nil).InstancePut, put)
	if c.Method == http.MethodPatch {
		return empty, s.cfg.Instances.Update(c.Context(), i.ID, next, c.caller.requestor())
	}
	return s.onInstance("Updating instance", i, func(ctx context.Context, _ *operations.Op) error {
		return s.cfg.Instances.Update(ctx, i.ID, next, c.caller.requestor())
	})
}

// instancePost renames an instance: POST /1.0/instances/NAME.
func (s *Server) instancePost(c *call, view *raftstore.View, i *state.Instance) (reply, error) {
	post, err := decode[api.InstancePost](c)
	if err != nil {
		return reply{}, err
	}
	if post.Migration {
		return reply{}, api.Errorf(api.NotImplemented, "Instances cannot be moved to another member, pool or project yet").
			WithHint("copy it there and delete it here: incus copy %s NEW-NAME", i.Name)
	}
	if err := api.ValidateInstanceName(post.Name); err != nil {
		return reply{}, err
	}
	if _, taken := view.InstanceNamed(i.Project, post.Name); taken {
		return reply{}, api.Errorf(api.Conflict, "Name %q already in use", post.Name)
	}
	return s.onInstance("Renaming instance", i, func(ctx context.Context, _ *operations.Op) error {
		return s.cfg.Instances.Rename(ctx, i.ID, post.Name, c.caller.requestor())
	})
}

// instanceDelete removes an instance: DELETE /1.0/instances/NAME.
func (s *Server) instanceDelete(c *call, _ *raftstore.View, i *state.Instance) (reply, error) {
	if now, ok := s.cfg.Instances.States(c.Context(), i.ID, false)[i.ID]; ok && now.StatusCode != api.Stopped {
		return reply{}, api.Errorf(api.BadRequest, "Instance is running").WithHint("stop it first: incus stop %s", i.Name)
	}
	return s.onInstance("Deleting instance", i, func(ctx context.Context, _ *operations.Op) error {
		return s.cfg.Instances.Delete(ctx, i.ID, c.caller.requestor())
	})
}

// stateActions are the descriptions of the operations that change what an instance is doing.
var stateActions = map[string]string{
	"start": "Starting instance", "stop": "Stopping instance", "restart": "Restarting instance", "freeze": "Freezing instance", "unfreeze": "Unfreezing instance",
}

func checkAction(put api.InstanceStatePut) error {
	if stateActions[put.Action] == "" {
		return api.Errorf(api.BadRequest, "Unknown action: '%s'", put.Action).WithHint("actions are start, stop, restart, freeze and unfreeze")
	}
	if put.Stateful {
		return api.Errorf(api.NotImplemented, "The state of a running container cannot be saved")
	}
	return nil
}

// instanceStatePut starts, stops, restarts, freezes or unfreezes an instance: PUT /1.0/instances/NAME/state.
func (s *Server) instanceStatePut(c *call, view *raftstore.View, i *state.Instance) (reply, error) {
	put, err := decode[api.InstanceStatePut](c)
	if err != nil {
		return reply{}, err
	}
	err = checkAction(put)
	if err == nil && put.Action != "stop" {
		err = instances.MayRun(view, i)
	}
	if err != nil {
		return reply{}, err
	}
	return s.onInstance(stateActions[put.Action], i, func(ctx context.Context, _ *operations.Op) error {
		return s.cfg.Instances.SetState(ctx, i.ID, put, c.caller.requestor())
	})
}

// projectOf returns the project that an operation is about; "" if it is about the cluster.
func projectOf(op api.Operation) string {
	for _, text := range op.Resources["instances"] {
		if u, err := url.Parse(text); err == nil {
			return cmp.Or(u.Query().Get("project"), defaultName)
		}
	}
	return ""
}

package api

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"incusd/api"
	"incusd/internal/operations"
	"incusd/internal/state"
)

// bulkFailed is the beginning of the protocol's error for several instances. A line for each that has failed follows.
const bulkFailed = "The following instances failed to update state:\n"

// startsAtOnce is how many instances of a member are started at the same time.
const startsAtOnce = 16

// makesSense reports whether an action is meant for an instance that has this status, if it is asked for with all
// instances at once.
func makesSense(action string, now api.StatusCode) bool {
	switch action {
	case "start":
		return now == api.Stopped
	case "unfreeze":
		return now == api.Frozen
	}
	return now == api.Running || now == api.Ready
}

// instancesPut changes what all instances of a project are doing, as far as that makes sense: PUT /1.0/instances. The
// asked member passes the request on to the others, of which each then changes its own instances only.
func (s *Server) instancesPut(c *call) (reply, error) {
	view, project, err := s.changing(c)
	if err != nil {
		return reply{}, err
	}
	post, err := decode[api.InstancesPut](c)
	if err == nil && post.State == nil {
		err = api.Errorf(api.BadRequest, "The request has no state")
	}
	if err == nil {
		err = checkAction(*post.State)
	}
	if err != nil {
		return reply{}, err
	}
	rows := view.Instances(project)
	if c.caller.forwarded {
		rows = slices.DeleteFunc(rows, func(i *state.Instance) bool { return i.MemberID != s.cfg.Store.ID() })
	}
	now := s.states(c.Context(), view, rows, false)
	var urls, silent []string
	on := map[string][]*state.Instance{}
	for _, i := range rows {
		doing, known := now[i.ID]
		if m, ok := view.Member(i.MemberID); !known && ok && !m.Offline { // what is on members that are offline is left out
			silent = append(silent, failedLine(i, api.Errorf(api.MemberOffline, "Cluster member %q does not answer", m.Name)))
		}
		if known && makesSense(post.State.Action, doing.StatusCode) {
			urls = append(urls, i.URL())
			on[i.MemberID] = append(on[i.MemberID], i)
		}
	}
	changes := []func(context.Context) []string{
		func(context.Context) []string { return silent },
		func(ctx context.Context) []string {
			return s.changeOwn(ctx, on[s.cfg.Store.ID()], *post.State, c.caller.requestor())
		},
	}
	for _, m := range s.online(view) {
		if len(on[m.ID]) > 0 {
			changes = append(changes, func(ctx context.Context) []string { return s.changeOthers(ctx, c, m, on[m.ID], post) })
		}
	}
	about := map[string][]string{"instances": urls}
	return begun(s.cfg.Operations.RunIn(project, stateActions[post.State.Action], about, false, func(ctx context.Context, _ *operations.Op) error {
		return together(ctx, changes)
	}))
}

// together makes all changes at the same time. Each returns a line for each instance that has failed.
func together(ctx context.Context, changes []func(context.Context) []string) error {
	var mu sync.Mutex
	var all sync.WaitGroup
	var failed []string
	for _, change := range changes {
		all.Go(func() {
			lines := change(ctx)
			mu.Lock()
			defer mu.Unlock()
			failed = append(failed, lines...)
		})
	}
	all.Wait()
	if len(failed) == 0 {
		return nil
	}
	slices.Sort(failed)
	return api.Errorf(api.BadRequest, "%s%s\n", bulkFailed, strings.Join(failed, "\n")).WithHint("incus info --show-log INSTANCE may say more")
}

func failedLine(i *state.Instance, err error) string {
	return " - Instance: " + i.Name + ": " + err.Error()
}

// changeOwn changes what instances of this member are doing.
func (s *Server) changeOwn(ctx context.Context, rows []*state.Instance, put api.InstanceStatePut, by *api.EventRequestor) []string {
	room := make(chan struct{}, max(1, len(rows)))
	if put.Action == "start" {
		room = make(chan struct{}, startsAtOnce)
	}
	lines := make([]string, len(rows))
	var all sync.WaitGroup
	for n, i := range rows {
		room <- struct{}{}
		all.Go(func() {
			defer func() { <-room }()
			if err := s.cfg.Instances.SetState(ctx, i.ID, put, by); err != nil {
				lines[n] = failedLine(i, err)
			}
		})
	}
	all.Wait()
	return slices.DeleteFunc(lines, func(line string) bool { return line == "" })
}

// changeOthers lets another member change what its instances are doing, and waits until it has.
func (s *Server) changeOthers(ctx context.Context, c *call, m *state.Member, rows []*state.Instance, post api.InstancesPut) []string {
	path := "/1.0/instances?" + url.Values{"project": {rows[0].Project}}.Encode()
	err := s.letDo(ctx, c, m, http.MethodPut, path, post)
	if err == nil {
		return nil
	}
	if lines, known := strings.CutPrefix(err.Error(), bulkFailed); known {
		return strings.Split(strings.TrimSuffix(lines, "\n"), "\n")
	}
	var failed []string
	for _, i := range rows {
		failed = append(failed, failedLine(i, err))
	}
	return failed
}

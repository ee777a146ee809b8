package api

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
)

// bulkFailed is the prefix of the protocol's error for a bulk change. One line per failed instance follows.
const bulkFailed = "The following instances failed to update state:\n"

// parallelStarts limits the concurrent starts on one member.
const parallelStarts = 16

// instancesPut changes the state of all instances of a project to which the action applies: PUT /1.0/instances. Each
// member changes its own instances.
func (s *Server) instancesPut(c *call, view *raftstore.View, project string) (reply, error) {
	post, err := decode[api.InstancesPut](c)
	if err == nil && post.State == nil {
		err = api.Errorf(api.BadRequest, "The request has no state")
	}
	if err == nil {
		err = instances.CheckAction(*post.State)
	}
	if err != nil {
		return reply{}, err
	}
	view = s.cfg.Instances.Status.WithLocalRecords(view)
	rows := view.Instances(project)
	if c.caller.forwarded {
		rows = slices.DeleteFunc(rows, func(i *state.Instance) bool { return i.MemberID != s.cfg.Store.ID() })
	}
	now := s.states(c.Context(), view, rows, false)
	var urls, silent []string
	byMember := map[string][]*state.Instance{}
	for _, i := range rows {
		current, known := now[i.ID]
		if m, ok := view.Member(i.MemberID); !known && ok && !m.Offline { // offline members are skipped
			silent = append(silent, failedLine(i, api.Errorf(api.MemberOffline, "Cluster member %q is not responding", m.Name)))
		}
		if known && instances.ActionApplies(post.State.Action, i, current) {
			urls = append(urls, i.URL())
			byMember[i.MemberID] = append(byMember[i.MemberID], i)
		}
	}
	changes := []func(context.Context) []string{
		func(context.Context) []string { return silent },
		func(ctx context.Context) []string {
			return s.setLocalStates(ctx, c, view, byMember[s.cfg.Store.ID()], *post.State)
		},
	}
	for _, m := range s.online(view) {
		if len(byMember[m.ID]) > 0 {
			changes = append(changes, func(ctx context.Context) []string { return s.setRemoteStates(ctx, c, m, byMember[m.ID], post) })
		}
	}
	about := map[string][]string{"instances": urls}
	run := func(ctx context.Context, _ *operations.Op) error { return runAll(ctx, changes) }
	return begun(s.cfg.Operations.RunStateChange(project, post.State.Action, about, false, run))
}

// runAll runs changes in parallel. Each returns a line for each instance that has failed.
func runAll(ctx context.Context, changes []func(context.Context) []string) error {
	var all sync.WaitGroup
	lines := make([][]string, len(changes))
	for n, change := range changes {
		all.Go(func() { lines[n] = change(ctx) })
	}
	all.Wait()
	failed := slices.Concat(lines...)
	if len(failed) == 0 {
		return nil
	}
	slices.Sort(failed)
	return api.Errorf(api.BadRequest, "%s%s\n", bulkFailed, strings.Join(failed, "\n")).WithDetail(api.InstancesFailed).
		WithHint("check the instance log: incus info --show-log INSTANCE")
}

func failedLine(i *state.Instance, err error) string {
	return " - Instance: " + i.Name + ": " + err.Error()
}

// setLocalStates changes the state of instances of this member.
func (s *Server) setLocalStates(ctx context.Context, c *call, view *raftstore.View, rows []*state.Instance, put api.InstanceStatePut) []string {
	var group errgroup.Group
	if put.Action == "start" {
		group.SetLimit(parallelStarts)
	}
	lines := make([]string, len(rows))
	for n, i := range rows {
		group.Go(func() error {
			err := s.setRecordedState(ctx, c, view, i, put)
			stoppedMeanwhile := errors.Is(err, api.AlreadyStopped) || i.Ephemeral && errors.Is(err, api.NotFound)
			if err != nil && (put.Action != "stop" || !stoppedMeanwhile) {
				lines[n] = failedLine(i, err)
			}
			return nil
		})
	}
	_ = group.Wait() // no goroutine fails
	return slices.DeleteFunc(lines, func(line string) bool { return line == "" })
}

// setRemoteStates forwards the request to another member, and waits for the result.
func (s *Server) setRemoteStates(ctx context.Context, c *call, m *state.Member, rows []*state.Instance, post api.InstancesPut) []string {
	path := "/1.0/instances?" + url.Values{"project": {rows[0].Project}}.Encode()
	err := s.runRemotely(ctx, c, m, http.MethodPut, path, post)
	if err == nil {
		return nil
	}
	if errors.Is(err, api.InstancesFailed) {
		return strings.Split(strings.TrimSuffix(err.Error(), "\n"), "\n")[1:] // without the heading
	}
	return collect.Map(rows, func(i *state.Instance) string { return failedLine(i, err) })
}

package entities

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/network"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// create creates a pool or network on all members. With target, it only defines that member's keys, which is the first of two
// steps. A creation in one step is rolled back if a member fails.
func (s *Service) create(ctx context.Context, view *raftstore.View, row state.Entity, target string, by *api.EventRequestor) error {
	own, global := split(row.Kind, row.Type, row.Config)
	if target != "" {
		return s.define(ctx, view, row, target, own, global, by)
	}
	body := state.EntityCreate{
		ID: uuid.NewString(), Kind: row.Kind, Project: row.Project, Name: row.Name, Type: row.Type,
		Description: row.Description, Config: global, SharedParent: s.sharesParent(view, &row),
	}
	member, single := alone(view)
	given := state.WithoutEmpty(own)
	switch {
	case single:
		body.MemberID, body.MemberConfig = member.ID, own
		if err := s.checkHere(ctx, view, row); err != nil {
			return err
		}
	case len(given) > 0:
		return api.Errorf(api.BadRequest, "Config key %q is cluster member specific", first(given)).WithCode(http.StatusInternalServerError).
			WithHint("%s", firstStepHint(view, row, slices.Sorted(maps.Keys(given))))
	default:
		body.AllMembers = takesOneStep(view, row)
	}
	created, err := s.propose(ctx, state.KindEntityCreate, body, by)
	if errors.Is(err, api.MembersUndefined) {
		// A concurrent first step may have caused the rejection, so the hint needs the latest row.
		return api.AsError(err).WithHint("%s", firstStepHint(s.env.Store.Local(), row, nil))
	}
	if err != nil {
		return explainExisting(s.env.Store.Local(), row, err)
	}
	err = s.awaitReports(ctx, created)
	if created.ID == body.ID && errors.Is(err, api.EntityFailed) {
		return s.rollBackCreate(ctx, created, err, single)
	}
	if now, exists := s.env.Store.Local().Entity(created.ID); err == nil && (!exists || now.Deleting) {
		return api.Errorf(api.Conflict, "Another request has deleted %q, or has undone its creation", row.Name).WithHint("repeat the command")
	}
	return err
}

// explainExisting gives the rejection of a repeated creation a hint that does not suggest deleting the entity.
func explainExisting(view *raftstore.View, row state.Entity, err error) error {
	if existing, ok := stored(view, row); !ok || !existing.Created || existing.HasFailed() || !errors.Is(err, api.Conflict) {
		return err
	}
	noun := "storage"
	if row.Kind == state.EntityNetwork {
		noun = "network"
	}
	return api.AsError(err).WithHint("see it with \"incus %[1]s show %[2]s\", and change it with \"incus %[1]s set %[2]s KEY=VALUE\"; "+
		"a second one needs another name", noun, row.Name)
}

// stored returns the existing row with the name of a new pool or network.
func stored(view *raftstore.View, row state.Entity) (*state.Entity, bool) {
	found := view.Named(row.Kind, row.Project, "", row.Name)
	if len(found) == 0 || found[0].Deleting {
		return nil, false
	}
	return found[0], true
}

// needsParent reports whether each member must name an interface for the entity.
func needsParent(row state.Entity) bool {
	return row.Kind == state.EntityNetwork && network.TraitsOf(row.Type).NeedsParent
}

// takesOneStep reports whether several members can create an entity without a first step for each of them.
func takesOneStep(view *raftstore.View, row state.Entity) bool {
	_, exists := stored(view, row)
	return !exists && !needsParent(row)
}

// firstStepHint says how to give the members their parts of an entity. keys are the member-specific keys of the request. The
// hint does not repeat their values, because a source and source.wipe may be right for only one member.
func firstStepHint(view *raftstore.View, row state.Entity, keys []string) string {
	then := "then repeat this command"
	if len(keys) > 0 {
		then += " without " + strings.Join(keys, " and ")
	}
	if needsParent(row) && !slices.Contains(keys, "parent") {
		keys = append(keys, "parent")
	}
	var arguments string
	for _, key := range keys {
		arguments += " " + key + "=VALUE"
	}
	noun, typeArgument := "storage", " "+row.Type
	if row.Kind == state.EntityNetwork {
		noun, typeArgument = "network", " --type "+row.Type
	}

	var undefined []string
	existing, exists := stored(view, row)
	for _, m := range view.Hosts() {
		if !exists || existing.Members[m.ID].Status == "" {
			undefined = append(undefined, m.Name)
		}
	}
	slices.Sort(undefined)
	if len(undefined) == 0 {
		return fmt.Sprintf("the members have it already; change their values with \"incus %s set %s%s --target MEMBER\"; %s",
			noun, row.Name, arguments, then)
	}
	return fmt.Sprintf("first run \"incus %s create %s%s%s --target MEMBER\" for %s; %s",
		noun, row.Name, typeArgument, arguments, strings.Join(undefined, ", "), then)
}

// checkHere checks that a single server can create the entity, before anything is committed.
func (s *Service) checkHere(ctx context.Context, view *raftstore.View, row state.Entity) error {
	var part state.EntityMember
	if existing, ok := stored(view, row); ok {
		if existing.Created {
			return nil // the command rejects it, or tries again what has failed
		}
		part = existing.Members[s.env.Store.ID()]
	}
	// The values of the first step hold, unless the row has others.
	row.Config = collect.Merge(part.Config, row.Config)
	return s.machine.check(ctx, goalOf(&row, state.EntityMember{}, s.env.Store.ID()))
}

// rollbackTimeout limits the wait for a rollback, which follows a wait of up to settleTimeout in the same request.
const rollbackTimeout = 10 * time.Second

// rollBackCreate removes an entity whose creation in one step has failed, so that the same request can be repeated. It proposes
// without a requestor, whose permissions may have been revoked by now.
func (s *Service) rollBackCreate(ctx context.Context, row state.EntityResult, why error, single bool) error {
	deleted, err := s.propose(ctx, state.KindEntityDelete, state.EntityDelete{ID: row.ID}, nil)
	if err != nil {
		s.env.Log.Warn("cannot roll back a failed creation; the entity stays Errored", "kind", row.Kind, "name", row.Name, "err", err)
		return api.AsError(why).WithHint("it has the status Errored; fix the cause, then repeat the command without keys")
	}
	if single {
		return why
	}
	ctx, cancel := context.WithTimeout(ctx, rollbackTimeout)
	defer cancel()
	if err := s.awaitReports(ctx, deleted); err != nil {
		return api.AsError(why).WithHint("the creation is still being rolled back; fix the cause, then run the same command again")
	}
	return api.AsError(why).WithHint("the creation was rolled back on all members; fix the cause, then run the same command again")
}

// define does the first step of a creation in two steps.
func (s *Service) define(ctx context.Context, view *raftstore.View, row state.Entity, target string, own, global map[string]string, by *api.EventRequestor) error {
	hint := "omit it here, and give it in the final command, which has no --target"
	if len(own) == 0 && takesOneStep(view, row) {
		hint = "omit --target: without member-specific keys, one command creates it on all members"
	}
	switch {
	case len(global) > 0:
		return api.Errorf(api.BadRequest, "Config key %q may not be used as member-specific key", first(global)).
			WithCode(http.StatusInternalServerError).WithHint("%s", hint)
	case row.Description != "":
		return api.Errorf(api.BadRequest, "The %s description cannot be set for a specific member", kindText(row.Kind)).WithHint("%s", hint)
	}
	m, err := targeted(view, target)
	if err != nil {
		return err
	}
	_, err = s.propose(ctx, state.KindEntityDefine, state.EntityDefine{
		ID: uuid.NewString(), Kind: row.Kind, Project: row.Project, Name: row.Name, Type: row.Type, MemberID: m.ID, Config: own,
	}, by)
	return err
}

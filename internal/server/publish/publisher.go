package publish

import (
	"cmp"
	"encoding/json"
	"log/slog"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/server/events"
	"incusd/internal/server/webhook"
	"incusd/internal/state"
	"incusd/internal/tokens"
)

// Store is the replicated store.
type Store interface {
	// ID returns this server's member ID.
	ID() string
	// Local returns the local view; an empty one before the store is open.
	Local() *raftstore.View
	// NameOf returns the name of a member, or its ID if it is unknown. It takes no lock.
	NameOf(id string) string
}

// A Publisher publishes this server's events to a hub.
type Publisher struct {
	// Webhooks gets the events that originate on this server.
	Webhooks webhook.Sender

	hub   *events.Hub
	store Store
	now   func() time.Time
	log   *slog.Logger
	// logLocation caches Location for the log handler.
	logLocation atomic.Value
}

// New returns a Publisher whose Logger writes to handler.
func New(hub *events.Hub, store Store, now func() time.Time, handler slog.Handler) *Publisher {
	p := &Publisher{hub: hub, store: store, now: now}
	p.log = slog.New(&logHandler{Handler: handler, publisher: p})
	return p
}

// Logger returns a logger whose records are also published as events.
func (p *Publisher) Logger() *slog.Logger { return p.log }

// Location returns this server's name in operations and events: its member name, or "none".
func (p *Publisher) Location() string {
	v := p.store.Local()
	if m, ok := v.Member(p.store.ID()); ok && v.Cluster().Enabled {
		return m.Name
	}
	return state.Standalone
}

// RefreshLocation updates the location of log events. Call it when the members have changed.
func (p *Publisher) RefreshLocation() { p.logLocation.Store(p.Location()) }

// Applied publishes an event of an applied log entry.
func (p *Publisher) Applied(e state.Event) {
	if e.Action != "" && p.wanted(api.EventLifecycle) {
		p.lifecycle(e, e.Origin == p.store.ID())
	}
	if e.Token != nil {
		p.token(e.Token)
	}
}

// wanted reports whether a client or a webhook wants events of a type.
func (p *Publisher) wanted(kind string) bool { return p.hub.Wanted(kind) || p.Webhooks.Wants(kind) }

// Lifecycle publishes a lifecycle event that is not in the replicated log, and returns it so that it can be relayed to other members.
func (p *Publisher) Lifecycle(e state.Event) api.Event { return p.lifecycle(e, true) }

// lifecycle publishes a lifecycle event. isOwn says that it has originated on this server, which therefore sends it to the webhooks.
func (p *Publisher) lifecycle(e state.Event, isOwn bool) api.Event {
	at := e.Time
	if at.IsZero() {
		at = p.now()
	}
	info := api.EventLifecycleInfo{Action: e.Action, Source: e.Source, Context: e.Context, Requestor: e.Requestor}
	if e.Name != "" {
		info.Name, info.Project = e.Name, e.Project
	}
	event := api.Event{Type: api.EventLifecycle, Timestamp: at, Location: p.origin(e), Project: cmp.Or(e.Project, api.DefaultProject)}
	event = p.publish(event, info)
	if isOwn {
		p.Webhooks.OfferLifecycle(event, e.Action, e.Project)
	}
	return event
}

// origin returns the name of the member on which e originated.
func (p *Publisher) origin(e state.Event) string {
	if v := p.store.Local(); v.Cluster().Enabled {
		if m, ok := v.Member(e.Origin); ok {
			return m.Name
		}
		if r, ok := v.Removed(e.Origin); ok { // the member requested its own removal
			return r.Name
		}
	}
	return p.Location()
}

// token publishes an update of a token's operation. Like the token, the operation is in the default project.
func (p *Publisher) token(t *state.Token) {
	if !p.hub.Wanted(api.EventOperation) {
		return
	}
	issuer := state.Standalone
	if v := p.store.Local(); v.Loaded() {
		issuer = tokens.Location(v, t)
	}
	op := tokens.Operation(t, issuer, true)
	p.publish(api.Event{Type: api.EventOperation, Timestamp: p.now(), Location: op.Location, Project: api.DefaultProject}, op)
}

// Operation publishes an update of a local operation, and returns the event so that it can be relayed to other members.
// A cluster-wide operation has no project, and its events reach every listener.
func (p *Publisher) Operation(project string, op api.Operation) api.Event {
	return p.publish(api.Event{Type: api.EventOperation, Timestamp: p.now(), Location: p.Location(), Project: project}, op)
}

func (p *Publisher) publish(e api.Event, metadata any) api.Event {
	data, err := json.Marshal(metadata)
	if err != nil {
		p.log.Error("cannot encode an event", "err", err)
		return e
	}
	e.Metadata = data
	p.hub.Publish(e)
	return e
}

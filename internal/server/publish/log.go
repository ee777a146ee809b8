package publish

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"strings"

	"incusd/api"
)

// logHandler wraps a handler, and also publishes records as events while a client or a webhook wants them. Records below
// level info are published only if the wrapped handler is enabled for them.
type logHandler struct {
	slog.Handler // writes the records
	publisher    *Publisher
	prefix       string      // names of the open groups, each followed by a dot
	context      []slog.Attr // attributes of all records, with the names of their groups
}

func (h *logHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.Handler.Enabled(ctx, level) || level >= slog.LevelInfo && h.publisher.wanted(api.EventLogging)
}

func (h *logHandler) Handle(ctx context.Context, r slog.Record) error {
	r = h.readable(r)
	if h.publisher.wanted(api.EventLogging) {
		h.publish(r)
	}
	if !h.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

// readable replaces member IDs in r by member names, and a zero time by "never".
func (h *logHandler) readable(r slog.Record) slog.Record {
	out := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	r.Attrs(func(attr slog.Attr) bool {
		switch value := attr.Value.Resolve(); {
		case value.Kind() == slog.KindTime && value.Time().IsZero():
			attr.Value = slog.StringValue("never")
		case value.Kind() == slog.KindString && (attr.Key == "member" || attr.Key == "leader"):
			attr.Value = slog.StringValue(h.publisher.store.NameOf(value.String()))
		}
		out.AddAttrs(attr)
		return true
	})
	return out
}

func (h *logHandler) publish(r slog.Record) {
	info := api.EventLogInfo{Message: r.Message, Level: levelName(r.Level), Context: make(map[string]string)}
	for _, attr := range h.context {
		info.Context[attr.Key] = attr.Value.String()
	}
	r.Attrs(func(attr slog.Attr) bool {
		for _, a := range flatten(h.prefix, []slog.Attr{attr}) {
			info.Context[a.Key] = a.Value.String()
		}
		return true
	})
	data, err := json.Marshal(info)
	if err != nil {
		return // cannot happen: strings can always be encoded
	}
	location, _ := h.publisher.logLocation.Load().(string)
	event := api.Event{Type: api.EventLogging, Timestamp: r.Time, Location: location, Metadata: data}
	h.publisher.hub.Publish(event)
	h.publisher.Webhooks.OfferLog(event, info.Level)
}

func (h *logHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	c := *h
	c.Handler = h.Handler.WithAttrs(attrs)
	c.context = append(slices.Clip(h.context), flatten(h.prefix, attrs)...)
	return &c
}

func (h *logHandler) WithGroup(name string) slog.Handler {
	c := *h
	c.Handler, c.prefix = h.Handler.WithGroup(name), h.prefix+name+"."
	return &c
}

// flatten expands groups into attributes with dotted names.
func flatten(prefix string, attrs []slog.Attr) []slog.Attr {
	var out []slog.Attr
	for _, a := range attrs {
		value := a.Value.Resolve()
		switch {
		case value.Kind() != slog.KindGroup:
			out = append(out, slog.Attr{Key: prefix + a.Key, Value: value})
		case a.Key == "":
			out = append(out, flatten(prefix, value.Group())...)
		default:
			out = append(out, flatten(prefix+a.Key+".", value.Group())...)
		}
	}
	return out
}

// levelName returns the protocol's name for a level.
func levelName(level slog.Level) string {
	if level == slog.LevelWarn {
		return "warning"
	}
	return strings.ToLower(level.String())
}

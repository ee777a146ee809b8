package publish

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"maps"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/server/events"
)

func TestLogRecordsArePublishedToSubscribers(t *testing.T) {
	var lines bytes.Buffer
	p := New(events.New(), nil, time.Now, slog.NewTextHandler(&lines, &slog.HandlerOptions{Level: slog.LevelError}))
	p.logLocation.Store("m1")
	if p.log.Enabled(t.Context(), slog.LevelInfo) {
		t.Error("level info is enabled without a subscriber")
	}
	operations := p.hub.Subscribe([]string{api.EventOperation}, "", true)
	defer operations.Close()
	p.log.Info("not heard")
	listener := p.hub.Subscribe([]string{api.EventLifecycle, api.EventLogging}, "default", false)
	defer listener.Close()

	log := p.log.With("member", "m2").WithGroup("raft").With("term", 3)
	log.Debug("too fine")
	log.Warn("a vote", slog.Group("of", "id", 7), "why", secret("x"))
	e := <-listener.C()
	var got api.EventLogInfo
	if err := json.Unmarshal(e.Metadata, &got); err != nil {
		t.Fatal(err)
	}
	want := map[string]string{"member": "m2", "raft.term": "3", "raft.of.id": "7", "raft.why": "[redacted]"}
	if e.Type != api.EventLogging || e.Location != "m1" || e.Timestamp.IsZero() || got.Message != "a vote" || got.Level != "warning" || !maps.Equal(got.Context, want) {
		t.Errorf("got %+v %s", e, e.Metadata)
	}
	if lines.Len() != 0 {
		t.Errorf("written, too: %s", &lines)
	}
	p.log.Error("both")
	if e := <-listener.C(); e.Type != api.EventLogging || lines.Len() == 0 {
		t.Errorf("got %+v, written %q", e, &lines)
	}
	if len(operations.C()) != 0 {
		t.Error("a subscriber of operations received a log event")
	}
}

type secret string

func (secret) LogValue() slog.Value { return slog.StringValue("[redacted]") }

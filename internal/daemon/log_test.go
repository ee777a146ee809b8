package daemon

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"
)

// People know members by name, and a time that is not set must not show as the year 1.
func TestLogNamesMembers(t *testing.T) {
	cfg := testConfig(t)
	var lines bytes.Buffer
	cfg.Logger = slog.New(slog.NewTextHandler(&lines, nil))
	d, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := d.lifecycle.Bootstrap(t.Context(), "node1", nil, func(string) {}); err == nil {
		t.Fatal("it has no address")
	}
	if err := d.settings.Update(t.Context(), map[string]string{"core.https_address": "10.0.0.1:8443"}, false, nil, nil); err != nil {
		t.Fatal(err)
	}
	if err := d.lifecycle.Bootstrap(t.Context(), "node1", nil, func(string) {}); err != nil {
		t.Fatal(err)
	}
	d.log.Info("a line of the test", "member", d.ID(), "expires", time.Time{}, "leader", "")
	d.Stop(t.Context())
	if want := `msg="a line of the test" member=node1 expires=never leader=""`; !strings.Contains(lines.String(), want) {
		t.Errorf("%s is not in\n%s", want, &lines)
	}
}

package config

import (
	"fmt"
	"strings"
	"testing"

	"incusd/internal/base/collect"
)

func TestAddressOfALoggingTargetIsShownWithoutSecrets(t *testing.T) {
	for value, want := range map[string]string{
		"https://hooks.example.org:8443/":        "https://hooks.example.org:8443/",
		"syslog.example.org:514":                 "syslog.example.org:514",
		"https://hooks.example.org/T0/secret":    "https://hooks.example.org/[redacted]",
		"https://hooks.example.org?token=secret": "https://hooks.example.org/[redacted]",
		"https://me:secret@hooks.example.org":    "https://hooks.example.org/[redacted]",
		"https://me:123/secret@example.org":      Masked,
		"hooks.example.org/secret":               Masked,
	} {
		const key = "logging.a.target.address"
		if got := Visible(map[string]string{key: value})[key]; got != want || IsPlaceholder(key, got) != (got != value) {
			t.Errorf("%s is shown as %s, want %s", value, got, want)
		}
	}
}

func TestCheckWebhooksRefusesWhatCannotWork(t *testing.T) {
	hook := func(name, kind, address, ca string) map[string]string {
		prefix := "logging." + name + ".target."
		return map[string]string{prefix + "type": kind, prefix + "address": address, prefix + "ca_cert": ca}
	}
	many := map[string]string{}
	for n := range MaxWebhooks + 1 {
		many[fmt.Sprintf("logging.%d.target.type", n)] = "webhook"
		many[fmt.Sprintf("logging.%d.target.address", n)] = "https://example.org"
	}
	for _, tt := range []struct {
		values map[string]string
		want   string
	}{
		{hook("a", "webhook", "https://example.org/secret", ""), "[] <nil>"},
		{hook("a", Discord, "https://example.org/secret", ""), "[] <nil>"},
		{collect.Merge(hook("a", Slack, "https://example.org", ""), map[string]string{"logging.a.logging.level": "error"}), "types includes logging"},
		{hook("a", "webhook", "", ""), "has no effect without"},
		{hook("a", "syslog", "udp://example.org:514", ""), "has no effect without"},
		{hook("a", "webhook", "example.org/secret", ""), "must be an HTTP or HTTPS URL"},
		{hook("a", "webhook", "https://example.org", "text"), "has no certificate"},
		{many, "more than 16 webhooks"},
	} {
		if got := fmt.Sprintln(CheckWebhooks(tt.values, tt.values)); !strings.Contains(got, tt.want) || strings.Contains(got, "secret") {
			t.Errorf("%v: got %s, want %s", tt.values, got, tt.want)
		}
		if warnings, err := CheckWebhooks(tt.values, map[string]string{"user.a": "b"}); err != nil || len(warnings) > 0 {
			t.Errorf("%v stands in the way of another key: %v, %v", tt.values, warnings, err)
		}
	}
}

func FuzzShownAddressHasNoCredentials(f *testing.F) {
	f.Add("https://me:secret@example.org/a?b#c")
	f.Fuzz(func(t *testing.T, value string) {
		if shown := shownAddress(value); strings.Contains(shown, "@") {
			t.Errorf("%q is shown as %q", value, shown)
		}
	})
}

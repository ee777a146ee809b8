package config_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

func TestTemplatesAreManaged(t *testing.T) {
	s := clitest.NewShell(t)
	const at = "/1.0/instances/c1/metadata/templates"
	s.Handle("GET "+at, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("path") != "" {
			_, _ = io.WriteString(w, "text\n")
			return
		}
		_, _ = io.WriteString(w, `{"type":"sync","status_code":200,"metadata":["a.tpl"]}`)
	})
	s.Reply("POST "+at, struct{}{})
	s.Reply("DELETE "+at, struct{}{})
	if diff := cmp.Diff("+----------+\n| FILENAME |\n+----------+\n| a.tpl    |\n+----------+\n", s.MustRun(t, "", "config", "template", "list", "c1")); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
	if got := s.MustRun(t, "", "config", "template", "show", "c1", "a.tpl"); got != "text\n" {
		t.Errorf("got %q", got)
	}
	s.MustRun(t, "new", "config", "template", "create", "c1", "b.tpl")
	s.MustRun(t, "other", "config", "template", "edit", "c1", "a.tpl")
	s.MustRun(t, "", "config", "template", "delete", "c1", "a.tpl")
	var got []string
	for _, r := range s.Requests() {
		if !strings.HasPrefix(r.Line, "GET") {
			got = append(got, r.Line+" "+r.Body)
		}
	}
	if diff := cmp.Diff([]string{"POST " + at + "?path=b.tpl new", "POST " + at + "?path=a.tpl other", "DELETE " + at + "?path=a.tpl "}, got); diff != "" {
		t.Errorf("-want +got of the changes:\n%s", diff)
	}
	s.MustFail(t, "Error: The template \"a.tpl\" already exists\nHint: incus config template edit c1 a.tpl\n", "x", "config", "template", "create", "c1", "a.tpl")
}

func TestInstanceMetadataEditRoundTrips(t *testing.T) {
	s := clitest.NewShell(t)
	s.Reply("GET /1.0/instances/c1/metadata", api.ImageMetadata{Architecture: "x86_64", CreationDate: 7, Properties: map[string]string{"os": "a"}})
	s.Reply("PUT /1.0/instances/c1/metadata", struct{}{})
	shown := s.MustRun(t, "", "config", "metadata", "show", "c1")
	if want := "architecture: x86_64\ncreation_date: 7\nexpiry_date: 0\nproperties:\n  os: a\ntemplates: {}\n"; shown != want {
		t.Errorf("got %s", shown)
	}
	s.MustRun(t, strings.Replace(shown, "os: a", "os: b", 1), "config", "metadata", "edit", "c1")
	if got := s.Body(t, "PUT /1.0/instances/c1/metadata"); got != `{"architecture":"x86_64","creation_date":7,"expiry_date":0,"properties":{"os":"b"},"templates":{}}` {
		t.Errorf("got %s", got)
	}
}

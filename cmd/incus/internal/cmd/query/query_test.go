package query_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
	"incusd/cmd/incus/internal/cmd/query"
)

func TestQuery(t *testing.T) {
	s := clitest.Clustered(t)
	for args, file := range map[string]string{
		"query /1.0/cluster":                       "query-cluster.out",
		"query local:/1.0/cluster":                 "query-cluster.out",
		"query --raw /1.0/cluster":                 "query-cluster-raw.out",
		"query -X get /1.0/operations?recursion=1": "query-operations.out",
	} {
		if diff := cmp.Diff(clitest.Golden(t, file), s.MustRun(t, "", strings.Fields(args)...)); diff != "" {
			t.Errorf("%s: %s", args, diff)
		}
	}
	s.Reply("PATCH /1.0", struct{}{})
	if got := s.MustRun(t, "", "query", "-X", "PATCH", "-d", `{"config": {"user.x": "<1>"}}`, "/1.0"); got != "" {
		t.Errorf("got %q", got)
	}
	if body := s.Body(t, "PATCH /1.0"); !strings.Contains(body, `"user.x"`) {
		t.Errorf("sent %s", body)
	}
	s.MustRun(t, `{"a":1}`, "query", "-X", "PATCH", "--data-file", "-", "/1.0")
	if body := s.Body(t, "PATCH /1.0"); body != `{"a":1}` {
		t.Errorf("sent %s", body)
	}
	s.Handle("GET /1.0/metrics", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("up 1\n")) })
	if got := s.MustRun(t, "", "query", "/1.0/metrics"); got != "up 1\n" {
		t.Errorf("got %q", got)
	}
	s.MustFail(t, "Error: The request body is not valid JSON\n", "", "query", "-d", "{", "/1.0")
	s.MustFail(t, "Error: Query path must start with /\nHint: for example: incus query /1.0\n", "", "query", "1.0")
}

// Streaming a list must produce the same output as printing it at once.
func TestQueryStreamsListsInTheSameFormat(t *testing.T) {
	s := clitest.Clustered(t)
	for _, list := range []string{`[]`, `["a"]`, `[{"b":[{}],"a":{"<":1e400}},[],null,"\n"]`} {
		s.Reply("GET /1.0/things", json.RawMessage(list))
		var want strings.Builder
		if err := query.PrintSorted(&want, json.RawMessage(list)); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want.String(), s.MustRun(t, "", "query", "/1.0/things")); diff != "" {
			t.Errorf("%s: %s", list, diff)
		}
	}
}

func TestQueryLimitsTheRequestBody(t *testing.T) {
	s := clitest.Clustered(t)
	s.MustFail(t, "Error: /dev/zero has more than 16777216 bytes\nHint: this is the maximum size of a request body\n", "", "query", "-X", "PATCH", "--data-file", "/dev/zero", "/1.0")
	s.WantNoWrites(t)
}

func TestQueryWaits(t *testing.T) {
	s := clitest.Standalone(t, nil)
	got := s.MustRun(t, "", "query", "-X", "PUT", "--wait", "/1.0/cluster")
	var op api.Operation
	if err := json.Unmarshal([]byte(got), &op); err != nil || op.StatusCode != api.Success {
		t.Errorf("got %q", got)
	}
	failed := clitest.SucceededTask("x")
	failed.StatusCode, failed.Err = api.Failure, "no disk"
	s.ReplyAsync("PUT /1.0/cluster", failed)
	s.MustFail(t, "Error: no disk\n", "", "query", "-X", "PUT", "--wait", "/1.0/cluster")
}

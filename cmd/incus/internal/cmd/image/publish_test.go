package image_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

// withPublishableInstance extends clitest.WithInstanceStates with image creation.
func withPublishableInstance(t *testing.T) *clitest.Shell {
	t.Helper()
	s := clitest.WithInstanceStates(t)
	op := clitest.SucceededTask("Publishing instance")
	op.ID, op.Metadata = "publish", map[string]any{"fingerprint": "abab"}
	s.ReplyAsync("POST /1.0/images", op)
	s.Reply("GET /1.0/images/aliases", []api.ImageAliasesEntry{{Name: "taken"}})
	s.ReplyAsync("PUT /1.0/instances/once", clitest.SucceededTask(""))
	return s
}

func TestPublishRequestReflectsTheFlags(t *testing.T) {
	for args, changes := range map[string][]string{
		"publish halt":                               nil,
		"publish local:halt local: os=x a=b=c":       {`"properties":{}`, `"properties":{"a":"b=c","os":"x"}`},
		"publish halt local: os x a b":               {`"properties":{}`, `"properties":{"a":"b","os":"x"}`},
		"publish halt --public --alias a":            {`"public":false`, `"public":true`, `"aliases":null`, `"aliases":[{"name":"a","description":""}]`},
		"publish halt --expire 2030-01-02T03:04:05Z": {`0001-01-01T00:00:00Z`, `2030-01-02T03:04:05Z`},
		"publish halt --compression none":            {`"compression_algorithm":""`, `"compression_algorithm":"none"`},
	} {
		t.Run(args, func(t *testing.T) {
			s := withPublishableInstance(t)
			if out := s.MustRun(t, "", strings.Fields(args)...); out != "Instance published with fingerprint: abab\n" {
				t.Errorf("it says %q", out)
			}
			want := `{"auto_update":false,"properties":{},"public":false,"expires_at":"0001-01-01T00:00:00Z","profiles":null,"filename":"",` +
				`"source":{"type":"instance","name":"halt","mode":"","url":"","fingerprint":"","alias":"","certificate":"","protocol":"","server":"","image_type":"","project":"","secret":""},` +
				`"aliases":null,"compression_algorithm":"","format":"unified"}`
			if diff := cmp.Diff(strings.NewReplacer(changes...).Replace(want), s.Body(t, "POST /1.0/images")); diff != "" {
				t.Errorf("-want +got of the request:\n%s", diff)
			}
		})
	}
}

func TestPublishTakesAnEmptyArgumentAsTheDefaultRemote(t *testing.T) {
	s := withPublishableInstance(t)
	s.MustRun(t, "", "publish", "halt", "", "--alias", "built", "description=x")
	if body := s.Body(t, "POST /1.0/images"); !strings.Contains(body, `"properties":{"description":"x"}`) {
		t.Error(body)
	}
}

func TestPublishRestartsTheInstanceEvenOnFailure(t *testing.T) {
	for _, name := range []string{"run", "once"} {
		for _, fails := range []bool{false, true} {
			s := withPublishableInstance(t)
			if fails {
				s.Refuse("POST /1.0/images", 507, "No space left for the image on this server", nil)
			}
			if s.Run("", "publish", "-f", name) == fails {
				t.Errorf("%s: exit code %d, %s", name, s.ExitCode, &s.Stderr)
			}
			var changes []string
			for _, r := range s.Requests() {
				if !strings.HasPrefix(r.Line, "GET ") {
					action, _, _ := strings.Cut(strings.TrimPrefix(string(r.Body), `{"action":`), ",")
					if strings.Contains(string(r.Body), `"ephemeral":true`) {
						action = "ephemeral"
					}
					changes = append(changes, strings.TrimSuffix(strings.Fields(r.Line)[1], "/state")+" "+action)
				}
			}
			at := "/1.0/instances/" + name
			want := []string{at + ` "stop"`, `/1.0/images {"auto_update":false`, at + ` "start"`}
			if name == "once" {
				want = slices.Concat([]string{at + ` {"architecture":""`}, want, []string{at + " ephemeral"})
			}
			if diff := cmp.Diff(want, changes); diff != "" {
				t.Errorf("-want +got of the changes:\n%s", diff)
			}
		}
	}
}

func TestInvalidPublishIsRejectedBeforeAnyChange(t *testing.T) {
	for args, want := range map[string]string{
		"publish run":                   "The instance is currently running. Use --force to have it stopped and restarted",
		"publish -f run --alias taken":  `Alias "taken" already exists`,
		"publish nope":                  "Instance not found",
		"publish halt os":               `"os" is neither a remote nor a property`,
		"publish halt images:":          `The image is created on the server of the instance, not on "images"`,
		"publish halt --expire someday": `Invalid expiration date "someday"`,
	} {
		t.Run(args, func(t *testing.T) {
			s := withPublishableInstance(t)
			if s.Run("", strings.Fields(args)...) || !strings.HasPrefix(s.Stderr.String(), "Error: "+want+"\n") {
				t.Errorf("exit code %d, stderr %q", s.ExitCode, &s.Stderr)
			}
			s.WantNoWrites(t)
		})
	}
}

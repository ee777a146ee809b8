package alias

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestAliasIsExpanded(t *testing.T) {
	t.Parallel()
	aliases := map[string]string{
		"ll": "cluster list -f compact", "cluster ll": "cluster list -c n", "list": "list -c n", "tenant": "project create @ARG1@ -c user.of=@ARG2@",
		"in": "--project @ARG1@ @ARGS@ --quiet", "empty": "", "sh": "/bin/sh -c @ARGS@",
	}
	for args, want := range map[string]string{
		"":                        "",
		"list x":                  "list -c n x",
		"ll -f csv":               "cluster list -f compact -f csv",
		"cluster ll":              "cluster list -c n",
		"cluster list":            "cluster list",
		"tenant shop you --quiet": "project create shop -c user.of=you --quiet",
		"tenant @ARGS@ you":       "project create @ARGS@ -c user.of=you",
		"in shop profile list":    "--project shop profile list --quiet",
		"in shop":                 "--project shop --quiet",
		"empty x":                 "empty x",
		"sh true":                 "/bin/sh -c true",
	} {
		got, _, err := expandAlias(aliases, strings.Fields(args))
		if diff := cmp.Diff(strings.Fields(want), append([]string{}, got...)); diff != "" || err != nil {
			t.Errorf("%q: %v, -want +got:\n%s", args, err, diff)
		}
	}
	if _, _, err := expandAlias(aliases, []string{"tenant", "shop"}); err == nil || !strings.Contains(err.Error(), `"tenant" references an argument outside`) {
		t.Errorf("a missing argument: %v", err)
	}
}

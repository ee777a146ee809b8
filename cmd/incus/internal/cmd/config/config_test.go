package config_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

func TestConfigSet(t *testing.T) {
	deprecated := "Warning: the “<key> <value>” syntax is deprecated; please switch to the “<key>=<value>” syntax\n"
	for _, tt := range []struct {
		args, stdin, warning, method, want string
	}{
		{"set user.y=2 user.z=", "", "", "PATCH", `{"config":{"user.y":"2","user.z":""}}`},
		{"set local: core.https_address=[::]:8443", "", "", "PATCH", `{"config":{"core.https_address":"[::]:8443"}}`},
		{"set user.y 2", "", deprecated, "PATCH", `{"config":{"user.y":"2"}}`},
		{"set user.y=-", "long\ntext\n", "", "PATCH", `{"config":{"user.y":"long\ntext"}}`},
		{"set user.y=-", "\xff\xfe\xf6\x00\n\x00", "", "PATCH", `{"config":{"user.y":"ö"}}`},
		{"unset user.x", "", "", "PATCH", `{"config":{"user.x":""}}`},
		{"edit", "config: {user.n: 5}\n", "", "PUT", `{"config":{"user.n":"5"}}`},
	} {
		s := clitest.Standalone(t, api.ConfigMap{"user.x": "1"})
		if !s.Run(tt.stdin, append([]string{"config"}, strings.Fields(tt.args)...)...) || s.Stderr.String() != tt.warning {
			t.Errorf("%s: %s", tt.args, &s.Stderr)
			continue
		}
		if diff := cmp.Diff(tt.want, s.Body(t, tt.method+" /1.0")); diff != "" {
			t.Errorf("%s: %s", tt.args, diff)
		}
	}
	s := clitest.Standalone(t, nil)
	s.Refuse("PATCH /1.0", 400, "cannot set 'core.nokey' to '1': unknown key", nil)
	s.MustFail(t, clitest.Golden(t, "config-set-badkey.err"), "", "config", "set", "core.nokey", "1")
	s.MustFail(t, "Error: Invalid key=value configuration: user.a\n", "", "config", "set", "user.a", "b=c", "d=e")
	const notUTF8 = "line 1: the text is not UTF-8: save the file again, and choose UTF-8 as its encoding"
	s.MustFail(t, "Error: Invalid value of user.a on stdin: "+notUTF8+"\n", "Gr\xf6\xdfe", "config", "set", "user.a=-")
}

// A failed command in a pipeline produces empty input, which must not erase the object.
func TestEditRejectsEmptyInput(t *testing.T) {
	s := clitest.Clustered(t)
	s.MustFail(t, "Error: The text is empty; nothing was changed\nHint: give the whole object, as the show command prints it; to remove a key, omit it there or use the unset command\n", "\n", "config", "edit")
	s.WantNoWrites(t)
}

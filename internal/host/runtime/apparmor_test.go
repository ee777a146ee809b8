package runtime

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestUserNamespacesAreAllowedWhereTheParserKnowsThem(t *testing.T) {
	for _, test := range []struct {
		parser, raw string
		want        bool
	}{
		{"grep -q '{ userns, }'", "", true},
		{"! grep -q userns", "", false},
		{"true", "lxc.apparmor.profile = unconfined", false},
	} {
		parser := filepath.Join(t.TempDir(), "apparmor_parser")
		syscall.ForkLock.RLock() // a child that inherits the descriptor would make the file busy
		err := os.WriteFile(parser, []byte("#!/bin/sh\n"+test.parser+"\n"), 0o755)
		syscall.ForkLock.RUnlock()
		if err != nil {
			t.Fatal(err)
		}
		s := Spec{Raw: test.raw, AppArmor: "deny /a r,"}
		s.allowUserNamespaces(parser)
		if !strings.HasPrefix(s.AppArmor, "deny /a r,") || strings.HasSuffix(s.AppArmor, "\nuserns,") != test.want {
			t.Errorf("%+v: the rules are %q", test, s.AppArmor)
		}
	}
}

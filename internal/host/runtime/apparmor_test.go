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
		s := Spec{Raw: test.raw}
		s.allowUserNamespaces(parser)
		var c config
		err = c.appArmor(s)
		if text := c.text.String(); err != nil || strings.Contains(text, "lxc.apparmor.raw = userns,\n") != test.want {
			t.Errorf("%+v: %v; the configuration is\n%s", test, err, text)
		}
		if s.AppArmor != "" {
			t.Errorf("%+v: the container seems to have raw.apparmor=%q, which shuts out restricted clients", test, s.AppArmor)
		}
	}
}

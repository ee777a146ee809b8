package root_test

import (
	"strings"
	"testing"

	"incusd/cmd/incus/internal/clitest"
	"incusd/cmd/incus/internal/cmd/root"
)

func TestUnsupportedCommandsSuggestAlternatives(t *testing.T) {
	s := clitest.NewShell(t)
	s.MustFail(t, "Error: This version does not have the command \"incus admin os\" of Incus: it applies only to IncusOS\n"+
		"Hint: use the tools of the host's operating system\n", "", "admin", "os", "show", "--target", "a")
	s.MustFail(t, "Error: This version does not have the command \"incus storage volume nbd\" of Incus: it applies only to virtual machines\n"+
		"Hint: attach the volume to an instance: incus storage volume attach\n", "", "storage", "volume", "nbd", "--address", "x", "a", "b")
	s.WantRequests(t)
}

func TestUnsupportedCommandsAreHiddenFromHelp(t *testing.T) {
	s := clitest.NewShell(t)
	for parent, names := range root.UnsupportedCommands() {
		help := s.MustRun(t, "", append(strings.Fields(parent), "--help")...)
		for _, name := range names {
			if strings.Contains(help, "\n  "+name+" ") {
				t.Errorf("the help of %q offers %s", parent, name)
			}
		}
	}
}

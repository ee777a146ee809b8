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
	s.MustFail(t, "Error: This version does not have the command \"incus storage volume cp\" of Incus: volumes cannot be copied yet\n"+
		"Hint: create another volume, attach both to an instance, and copy the files\n", "", "storage", "volume", "cp", "--mode", "push", "a/b", "a/c")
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

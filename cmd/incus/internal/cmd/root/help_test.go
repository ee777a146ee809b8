package root_test

import (
	"flag"
	"strings"
	"testing"

	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clitest"
	"incusd/cmd/incus/internal/cmd/root"
	"incusd/cmd/internal/help/helptest"
)

var update = flag.Bool("update", false, "write the chapter about incus in docs/reference/cli.md")

func TestCommandReferenceIsCurrent(t *testing.T) {
	cmd := root.NewCommand(cli.New(clitest.NewShell(t).System))
	helptest.CheckReference(t, "../../../../../docs/reference/cli.md", cmd, *update)
}

func TestExamplesAreValid(t *testing.T) {
	helptest.CheckExamples(t, root.NewCommand(cli.New(clitest.NewShell(t).System)))
}

func TestHelpHasEveryCommandInASection(t *testing.T) {
	got := clitest.NewShell(t).MustRun(t, "", "--help")
	if !strings.Contains(got, "\nProtect data:\n  backup ") || strings.Contains(got, "Additional Commands") {
		t.Errorf("add each top-level command to sections:\n%s", got)
	}
	clitest.WantWidth(t, got, 80)
}

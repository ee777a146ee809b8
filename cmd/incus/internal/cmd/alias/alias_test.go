package alias_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"incusd/cmd/incus/internal/clitest"
)

func TestAliasesAreManagedAndUsed(t *testing.T) {
	s := clitest.WithConfigDir(t)
	s.MustRun(t, "", "alias", "add", "where", "remote list -c n")
	s.MustRun(t, "", "alias", "add", "remote", "remote get-default")
	s.MustFail(t, "Error: Alias where already exists\nHint: remove it first: incus alias remove where\n", "", "alias", "add", "where", "x")
	if got, want := s.MustRun(t, "", "--quiet", "where", "-f", "csv"), "docker\nimages\nlocal (current)\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := s.MustRun(t, "", "remote"); got != "local\n" {
		t.Errorf("an alias with the name of a command: %q", got)
	}
	if s.MustRun(t, "", "--force-local", "remote"); !strings.Contains(s.Stdout.String(), "Usage:") {
		t.Errorf("--force-local does not leave config.yml aside: %s", &s.Stdout)
	}
	if got, want := s.MustRun(t, "", "alias", "list", "-f", "csv"), "remote,remote get-default\nwhere,remote list -c n\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if s.Run("", "__complete", "where", "-f", "js"); !strings.Contains(s.Stdout.String(), "json\n") {
		t.Errorf("the shell is offered %q", &s.Stdout)
	}
	s.MustRun(t, "", "alias", "rename", "where", "there")
	s.MustRun(t, "", "there")
	s.MustRun(t, "", "alias", "remove", "there")
	s.MustFail(t, "Error: Alias there doesn't exist\nHint: list the aliases: incus alias list\n", "", "alias", "remove", "there")
	s.MustFail(t, "Error: unknown command \"there\" for \"incus\"\nHint: see incus --help\n", "", "there")

	s.MustRun(t, "", "alias", "add", "leave", "/bin/sh -c @ARGS@")
	if s.Run("", "leave", "echo $0; exit 7", "a"); s.ExitCode != 7 || s.Stdout.String() != "a\n" {
		t.Errorf("another program: exit code %d, %q", s.ExitCode, &s.Stdout)
	}
	if s.Run("", "leave", "echo $INCUS_ALIASES"); s.Stdout.String() != "1\n" {
		t.Errorf("another program that runs incus would expand aliases again: %q", &s.Stdout)
	}
	s.Env["INCUS_ALIASES"] = "1"
	if s.Run("", "leave", "true") {
		t.Error("an alias was expanded inside another one")
	}
	delete(s.Env, "INCUS_ALIASES")
	if s.Run("", "/bin/true"); s.ExitCode != 1 {
		t.Errorf("a path that no alias stands for was run")
	}
}

func TestListsUseTheConfiguredDefaultFormat(t *testing.T) {
	s := clitest.WithConfigDir(t)
	write := func(text string) {
		t.Helper()
		if err := os.MkdirAll(s.Env["INCUS_CONF"], 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(s.Env["INCUS_CONF"], "config.yml"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for text, want := range map[string]string{
		"defaults: {list_format: csv}":             "local (current)\n",
		"defaults: {list_format: 'csv,header'}":    "NAME\nlocal (current)\n",
		"defaults: {list_format: ''}\naliases: {}": "| local (current) |",
		"defaults:\naliases:\n":                    "| local (current) |",
	} {
		write(text)
		if got := s.MustRun(t, "", "remote", "list", "-c", "n"); !strings.Contains(got, want) {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
		if got := s.MustRun(t, "", "remote", "list", "-c", "n", "-f", "yaml"); !strings.Contains(got, "local:\n") {
			t.Errorf("%s: the format of the command line: %q", text, got)
		}
	}
	write("defaults: {list_format: cvs}")
	if s.Run("", "remote", "list"); !strings.Contains(s.Stderr.String(), "defaults.list_format in config.yml") {
		t.Errorf("a wrong format: %s", &s.Stderr)
	}
	s.MustRun(t, "", "remote", "get-default")

	s.MustRun(t, "", "default", "set", "list_format=csv", "no_color=true")
	if got := s.MustRun(t, "", "default", "show") + s.MustRun(t, "", "remote", "list", "-c", "n"); !strings.HasPrefix(got, "list_format: csv\n") || !strings.HasSuffix(got, "\nlocal (current)\n") {
		t.Errorf("got %s", got)
	}
	if got := s.ConfigFile("config.yml"); !strings.Contains(got, "no_color: true") {
		t.Errorf("Incus could not read %s", got)
	}
	s.MustFail(t, "Error: Invalid default \"format\"\nHint: valid values: console_spice_command, console_type, list_format, no_color\n", "", "default", "set", "format=csv")
	s.MustFail(t, "Error: Invalid format \"cvs\": use one of csv, json, table, yaml, compact, markdown\n", "", "default", "set", "list_format=cvs")
	s.MustRun(t, "", "default", "unset", "list_format")
	if got := s.MustRun(t, "", "remote", "list", "-c", "n"); !strings.Contains(got, "| local (current) |") {
		t.Errorf("got %s", got)
	}
}

package main

import (
	"flag"
	"testing"

	"incusd/cmd/internal/help/helptest"
)

var update = flag.Bool("update", false, "write the chapter about incusd in docs/reference/cli.md")

func TestCommandReferenceIsCurrent(t *testing.T) {
	helptest.CheckReference(t, "../../docs/reference/cli.md", rootCommand(), *update)
}

func TestExamplesAreValid(t *testing.T) { helptest.CheckExamples(t, rootCommand()) }

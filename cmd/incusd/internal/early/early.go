// Package early runs the helper commands of the packages inside and consolelog during the initialization of the program.
//
// Go initializes packages in the order of their import paths, each as soon as its imports are initialized. This package has few
// imports, so it precedes most of the daemon's packages, which a process that only executes another program does not need.
package early

import (
	"os"

	"incusd/internal/host/runtime/consolelog"
	"incusd/internal/host/runtime/inside"
)

func init() {
	if len(os.Args) == 3 && os.Args[1] == consolelog.Command {
		os.Exit(consolelog.Main(os.Args[2]))
	}
	if len(os.Args) != 2 {
		return
	}
	switch os.Args[1] {
	case inside.ExecCommand:
		os.Exit(inside.Exec())
	case inside.ApplicationCommand:
		os.Exit(inside.StartApplication())
	}
}

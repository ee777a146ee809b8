package imports

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"slices"
	"testing"
)

// connecting has the files of the daemon that connect a program's output themselves, by its destination.
var connecting = map[string][]string{
	"a writer of package bounded, or a stream": {
		"internal/shared/bounded/output.go", "internal/base/compression/program.go", "internal/host/network/dnsmasq.go",
		"internal/host/network/dnsmasq_supervisor.go", "internal/host/restic/process.go", "internal/host/storage/command_stream.go",
		"internal/workload/images/squashfs.go",
	},
	"a file, a pipe or a terminal": {
		"cmd/incusd/cluster_text.go", "internal/host/proxy/spawn.go", "internal/host/runtime/exec.go", "internal/host/runtime/files.go",
		"internal/host/storage/health_target.go", "internal/workload/guard/process.go",
	},
}

func TestDaemonReadsTheOutputOfProgramsWithinALimit(t *testing.T) {
	all := packages(t)
	exempt := slices.Concat(slices.Collect(maps.Values(connecting))...)
	for _, imported := range append(all["cmd/incusd"].Deps, module+"/cmd/incusd") {
		name, isOwn := own(imported)
		if !isOwn || !slices.Contains(all[name].Imports, "os/exec") {
			continue
		}
		for _, file := range all[name].GoFiles {
			readsAll, connects := outputUses(t, filepath.Join(all[name].Dir, file))
			isExempt := slices.Contains(exempt, name+"/"+file)
			if readsAll || connects && !isExempt {
				t.Errorf("%s/%s takes a program's output; use bounded.Run, or list the file in connecting if it keeps none", name, file)
			}
			if !connects && isExempt {
				t.Errorf("%s/%s connects no output; remove it from connecting", name, file)
			}
		}
	}
}

// outputUses reports whether a file calls a method of exec.Cmd that reads all output, and whether it connects the output otherwise.
func outputUses(t *testing.T, file string) (readsAll, connects bool) {
	t.Helper()
	parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	ast.Inspect(parsed, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CallExpr:
			readsAll = readsAll || len(n.Args) == 0 && isNamed(n.Fun, "Output", "CombinedOutput")
			connects = connects || isNamed(n.Fun, "StdoutPipe", "StderrPipe")
		case *ast.AssignStmt:
			connects = connects || slices.ContainsFunc(n.Lhs, func(e ast.Expr) bool { return isNamed(e, "Stdout", "Stderr") })
		case *ast.KeyValueExpr:
			connects = connects || isNamed(n.Key, "Stdout", "Stderr")
		}
		return true
	})
	return readsAll, connects
}

func isNamed(e ast.Expr, names ...string) bool {
	if selector, ok := e.(*ast.SelectorExpr); ok {
		e = selector.Sel
	}
	identifier, ok := e.(*ast.Ident)
	return ok && slices.Contains(names, identifier.Name)
}

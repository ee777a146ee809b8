// Package style checks the rules of CONTRIBUTING.md that no linter knows.
package style

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
)

// hidesEffect reports whether the header of an if or a switch does more than declare variables, or assign the error that it checks.
func hidesEffect(init ast.Stmt, condition ast.Expr) bool {
	assignment, ok := init.(*ast.AssignStmt)
	if !ok {
		return init != nil
	}
	if assignment.Tok == token.DEFINE {
		return false
	}
	if !isErr(assignment.Lhs[len(assignment.Lhs)-1]) || len(assignment.Rhs) > 1 {
		return true
	}
	if condition == nil {
		return false
	}
	for n := range ast.Preorder(condition) {
		if isErr(n) {
			return false
		}
	}
	return true
}

func isErr(n ast.Node) bool {
	name, ok := n.(*ast.Ident)
	return ok && name.Name == "err"
}

// inspectSources calls visit with each node of the production code. The file names are relative to the module's root.
func inspectSources(t *testing.T, visit func(token.Position, ast.Node)) {
	t.Chdir("../..")
	files := token.NewFileSet()
	inspect := func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for n := range ast.Preorder(file) {
			visit(files.Position(n.Pos()), n)
		}
		return nil
	}
	for _, dir := range []string{"api", "client", "cmd", "internal"} {
		if err := filepath.WalkDir(dir, inspect); err != nil {
			t.Fatal(err)
		}
	}
}

func TestConditionsHideNoEffects(t *testing.T) {
	inspectSources(t, func(at token.Position, n ast.Node) {
		hides := false
		switch n := n.(type) {
		case *ast.IfStmt:
			hides = hidesEffect(n.Init, n.Cond)
		case *ast.SwitchStmt:
			hides = hidesEffect(n.Init, n.Tag)
		}
		if hides {
			t.Errorf("%s: move the statement before the condition to its own line", at)
		}
	})
}

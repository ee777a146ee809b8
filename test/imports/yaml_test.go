package imports

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const yamlLibrary = "go.yaml.in/yaml/v3"

// The library's decoder needs quadratic time and memory, so a few kilobytes from a client could exhaust the daemon.
func TestOnlyYAMLTextReadsYAML(t *testing.T) {
	for name, p := range packages(t) {
		if name == "internal/shared/yamltext" || strings.HasPrefix(name, "test/") || strings.HasPrefix(name, "internal/testenv/") {
			continue
		}
		hasNodes := slices.Contains(p.Imports, yamlLibrary)
		for _, file := range p.GoFiles {
			for _, used := range namesOf(t, filepath.Join(p.Dir, file), yamlLibrary, "yaml") {
				if used == "Unmarshal" || used == "NewDecoder" {
					t.Errorf("%s/%s uses yaml.%s; use package yamltext", name, file, used)
				}
			}
			used := namesOf(t, filepath.Join(p.Dir, file), module+"/internal/shared/yamltext", "yamltext")
			hasNodes = hasNodes || slices.Contains(used, "Parse") || slices.Contains(used, "Documents")
		}
		if !hasNodes {
			continue
		}
		for _, file := range p.GoFiles {
			for _, position := range decodeMethods(t, filepath.Join(p.Dir, file)) {
				t.Errorf("%s may call the method Decode of a yaml.Node; use yamltext.Decode", position)
			}
		}
	}
}

// decodeMethods returns where a file uses a method called Decode. It skips the files that import encoding/json but not the YAML
// library, and the methods UnmarshalYAML, whose node yamltext has prepared.
func decodeMethods(t *testing.T, file string) (positions []token.Position) {
	t.Helper()
	files := token.NewFileSet()
	parsed, err := parser.ParseFile(files, file, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	imported := map[string]bool{}
	for _, spec := range parsed.Imports {
		imported[path.Base(strings.TrimSuffix(strings.Trim(spec.Path.Value, `"`), "/v3"))] = true
	}
	if imported["json"] && !imported["yaml"] && !imported["yamltext"] {
		return nil
	}
	ast.Inspect(parsed, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			return n.Name.Name != "UnmarshalYAML"
		case *ast.SelectorExpr:
			if x, isName := n.X.(*ast.Ident); n.Sel.Name == "Decode" && (!isName || !imported[x.Name]) {
				positions = append(positions, files.Position(n.Pos()))
			}
		}
		return true
	})
	return positions
}

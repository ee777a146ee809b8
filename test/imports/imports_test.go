// Package imports checks the layers of the packages, and the few boundaries that the layers do not express.
package imports

import (
	"bytes"
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// module is the project's own path.
const module = "incusd"

// isolated has the packages that may import only these packages of the project.
var isolated = map[string][]string{
	// It checks the transfers, so it must share no code with them. fsmagic has only constants.
	"internal/host/storage/compare": {"internal/base/fsmagic"},
	// They run before the other packages are initialized.
	"cmd/incusd/internal/early":        {"internal/host/runtime/consolelog", "internal/host/runtime/inside"},
	"internal/host/runtime/consolelog": {},
	"internal/host/runtime/inside":     {"internal/base/collect"},
	// It knows only the Raft library.
	"internal/raftstore/raftguard": {},
	// Other programs import them.
	"api":    {},
	"client": {"api", "internal/shared/endorsement", "internal/shared/pathmtu"},
}

// confined has the libraries that only these packages may import.
var confined = map[string][]string{
	// The last two name the interface of Raft's log, and nothing else: see TestRaftStaysInTheStore.
	"github.com/hashicorp/raft": {
		"internal/raftstore", "internal/raftstore/raftguard", "internal/daemon", "internal/clustertest",
	},
	"github.com/hashicorp/raft-boltdb/v2": {"internal/raftstore"},
	"go.etcd.io/bbolt":                    {"internal/localstore", "internal/raftstore"},
	"github.com/hashicorp/go-memdb":       {"internal/state"},
	"github.com/gorilla/mux":              {"internal/api"},
	"github.com/golang-jwt/jwt/v5":        {"internal/shared/bearertoken"},
	// They decode outside input without a limit, so the packages that use them set one.
	"github.com/google/go-containerregistry": {"internal/workload/images/oci", "internal/testenv/registry"},
	"github.com/opencontainers/umoci":        {"internal/workload/images/oci"},
	"github.com/klauspost/compress":          {"internal/base/compression", "internal/testenv/registry"},
}

// programs are what is installed.
var programs = []string{"cmd/incus", "cmd/incusd"}

// A pkg is one package of the project, as go list describes it.
type pkg struct {
	ImportPath string
	Dir        string
	GoFiles    []string
	Imports    []string
	Deps       []string
}

// packages are all packages of the project, by their path within it.
func packages(t *testing.T) map[string]pkg {
	t.Helper()
	watchDirectories(t)
	cmd := exec.Command("go", "list", "-json=ImportPath,Dir,GoFiles,Imports,Deps", module+"/...")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, stderr.Bytes())
	}
	all := map[string]pkg{}
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p pkg
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		path, _ := own(p.ImportPath)
		all[path] = p
	}
}

// watchDirectories looks into every directory of the project: go test remembers what a test has
// looked at, but not what go list has, and would otherwise call an old result this one's.
func watchDirectories(t *testing.T) {
	t.Helper()
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && strings.HasPrefix(d.Name(), ".") && d.Name() != ".." {
			return fs.SkipDir
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// own is a package's path within the project, if it is one of the project's.
func own(path string) (string, bool) { return strings.CutPrefix(path, module+"/") }

// isForTests reports whether a package of the project only supports tests.
func isForTests(path string) bool {
	return strings.HasPrefix(path, "test/") || strings.HasPrefix(path, "internal/testenv/") || strings.HasSuffix(path, "test")
}

func TestIsolatedPackagesImportNothingElse(t *testing.T) {
	all := packages(t)
	for path, allowed := range isolated {
		if _, ok := all[path]; !ok {
			t.Errorf("%s does not exist", path)
		}
		for _, imported := range all[path].Imports {
			if imported, ok := own(imported); ok && !slices.Contains(allowed, imported) {
				t.Errorf("%s imports %s; it may import %v", path, imported, allowed)
			}
		}
	}
}

func TestConfinedLibrariesStayInTheirPackages(t *testing.T) {
	for path, p := range packages(t) {
		for library, allowed := range confined {
			uses := slices.ContainsFunc(p.Imports, func(imported string) bool { return strings.HasPrefix(imported+"/", library+"/") })
			if uses && !slices.Contains(allowed, path) {
				t.Errorf("%s imports %s; only %v may", path, library, allowed)
			}
		}
	}
}

func TestSharedPackagesOfTheCommandLineImportNoCommand(t *testing.T) {
	const shared, commands = "cmd/incus/internal/", "cmd/incus/internal/cmd/"
	for path, p := range packages(t) {
		if !strings.HasPrefix(path, shared) || strings.HasPrefix(path, commands) || isForTests(path) {
			continue
		}
		for _, imported := range p.Imports {
			if strings.HasPrefix(imported, module+"/"+commands) {
				t.Errorf("%s imports %s", path, imported)
			}
		}
	}
}

func TestCommandLineIsFreeOfTheDaemon(t *testing.T) {
	all := packages(t)
	for _, path := range []string{"cmd/incus", "client", "api"} {
		for _, dep := range all[path].Deps {
			if imported, ok := own(dep); ok && isOfDaemon(imported) || strings.Contains(dep, "hashicorp/") {
				t.Errorf("%s depends on %s", path, dep)
			}
		}
	}
}

func TestWhatIsForTestsIsInNoProgram(t *testing.T) {
	all := packages(t)
	for _, program := range programs {
		for _, dep := range all[program].Deps {
			if dep, ok := own(dep); ok && isForTests(dep) {
				t.Errorf("%s depends on %s, which is for tests", program, dep)
			}
		}
	}
}

// TestRaftStaysInTheStore: the daemon and the test fixture hand a wrapped log through to the
// store, and need its type for that. They use nothing else of Raft.
func TestRaftStaysInTheStore(t *testing.T) {
	const lib, name = "github.com/hashicorp/raft", "LogStore"
	all := packages(t)
	for _, path := range confined[lib] {
		if strings.HasPrefix(path, "internal/raftstore") {
			continue
		}
		for _, file := range all[path].GoFiles {
			for _, used := range namesOf(t, filepath.Join(all[path].Dir, file), lib, "raft") {
				if used != name {
					t.Errorf("%s/%s uses raft.%s; only raft.%s may be named there", path, file, used, name)
				}
			}
		}
	}
}

// The library's encoder writes some strings in a form that does not read back.
func TestOnlyYAMLTextWritesYAML(t *testing.T) {
	for path, p := range packages(t) {
		if path == "internal/shared/yamltext" || strings.HasPrefix(path, "test/") || strings.HasPrefix(path, "internal/testenv/") {
			continue
		}
		for _, file := range p.GoFiles {
			for _, used := range namesOf(t, filepath.Join(p.Dir, file), "go.yaml.in/yaml/v3", "yaml") {
				if used == "Marshal" || used == "NewEncoder" {
					t.Errorf("%s/%s uses yaml.%s; use package yamltext", path, file, used)
				}
			}
		}
	}
}

// namesOf lists what a file uses of the package with that import path and name.
func namesOf(t *testing.T, file, path, name string) []string {
	t.Helper()
	parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	imported := slices.ContainsFunc(parsed.Imports, func(s *ast.ImportSpec) bool {
		if s.Path.Value != `"`+path+`"` {
			return false
		}
		if s.Name != nil {
			t.Errorf("%s imports %s under another name", file, path)
		}
		return true
	})
	if !imported {
		return nil
	}
	var names []string
	ast.Inspect(parsed, func(n ast.Node) bool {
		if sel, ok := n.(*ast.SelectorExpr); ok {
			if x, ok := sel.X.(*ast.Ident); ok && x.Name == name {
				names = append(names, sel.Sel.Name)
			}
		}
		return true
	})
	return names
}

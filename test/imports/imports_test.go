// Package imports holds the packages to their places: who may import whom, and which
// package stands between the project and each library. ARCHITECTURE.md draws the picture;
// the tables here are what counts. A new import is a decision: make it here first.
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
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// module is the project's own path.
const module = "incusd"

// cli is the prefix of the command line's packages.
const cli = "cmd/incus/internal/"

// inCLI returns the paths of packages of the command line.
func inCLI(names ...string) []string {
	paths := make([]string, len(names))
	for i, name := range names {
		paths[i] = cli + name
	}
	return paths
}

// withClient is inCLI plus the REST client and its types.
func withClient(names ...string) []string { return append(inCLI(names...), "client", "api") }

// allowed says which packages of the project a package may import, tests aside. Of the daemon's packages, only those that need
// a stricter rule than that of the layers have a row.
var allowed = map[string][]string{
	// It checks the transfers, so it must share no code with them. fsmagic has only constants.
	"internal/host/storage/compare": {"internal/fsmagic"},
	"internal/fsmagic":              {},
	// They run before the other packages are initialized.
	"cmd/incusd/internal/early":        {"internal/host/runtime/consolelog", "internal/host/runtime/inside"},
	"internal/host/runtime/consolelog": {},
	"internal/host/runtime/inside":     {"internal/collect"},
	// What a fingerprint leads to is the same question on both sides.
	"endorsement": {},
	"pathmtu":     {},
	// Both sides read and write YAML.
	"yamltext":      {},
	"hostaddr":      {},
	"buildinfo":     {},
	"bounded":       {},
	"spelling":      {},
	"simplestreams": {"api", "bounded"},

	// The command line's side: it knows the daemon by the wire only.
	"cmd/incus": inCLI("cmd/root", "cli"),
	cli + "cmd/root": append(withClient(
		"cmd/admin", "cmd/alias", "cmd/backup", "cmd/cluster", "cmd/config", "cmd/defaults", "cmd/file", "cmd/image", "cmd/info", "cmd/instance", "cmd/monitor",
		"cmd/network", "cmd/operation", "cmd/profile", "cmd/project", "cmd/query", "cmd/remote", "cmd/replica", "cmd/storage", "cmd/version", "cmd/warning",
		"cli", "listing",
	), "cmd/internal/help", "spelling"),

	// Command groups. One imports another only to mount it as a subcommand, or to resolve or copy images with cmd/image.
	// cmd/instance also copies files with cmd/file.
	cli + "cmd/admin":       withClient("cli", "clusterops", "cmd/admininit", "kit", "listing", "prompt"),
	cli + "cmd/admininit":   withClient("cli", "dialogue", "preseed"),
	cli + "cmd/alias":       withClient("cli", "conf", "listing"),
	cli + "cmd/backup":      withClient("cli", "kit", "listing", "resource", "table"),
	cli + "cmd/cluster":     withClient("cli", "clusterops", "cmd/clusterform", "dialogue", "jsonfield", "listing", "preseed", "resource", "table"),
	cli + "cmd/clusterform": append(withClient("cli", "clusterops", "dialogue", "document", "listing", "preseed", "prompt", "session", "table"), "hostaddr"),
	cli + "cmd/config":      withClient("cli", "cmd/profile", "device", "document", "instanceops", "listing", "table"),
	cli + "cmd/defaults":    withClient("cli", "conf", "table"),
	cli + "cmd/file":        withClient("cli"),
	cli + "cmd/image":       append(withClient("cli", "conf", "instanceops", "listing", "pack", "table"), "yamltext", "simplestreams" /* an image server is the same for both sides */),
	cli + "cmd/info":        withClient("cli", "table"),
	cli + "cmd/instance":    withClient("backupfile", "cli", "cmd/file", "cmd/image", "conf", "device", "instanceops", "listing", "prompt", "table"),
	cli + "cmd/monitor":     withClient("cli", "table"),
	cli + "cmd/network":     withClient("cli", "device", "listing", "resource"),
	cli + "cmd/operation":   withClient("cli", "listing", "table"),
	cli + "cmd/profile":     withClient("cli", "device", "instanceops", "listing", "resource"),
	cli + "cmd/project":     withClient("cli", "cmd/image", "conf", "listing", "resource", "table"),
	cli + "cmd/query":       withClient("cli"),
	cli + "cmd/remote":      withClient("cli", "conf", "gate", "listing", "prompt", "table"),
	cli + "cmd/storage":     withClient("backupfile", "cli", "cmd/file", "device", "listing", "resource", "table"),
	cli + "cmd/version":     append(withClient("cli"), "buildinfo"),
	cli + "cmd/replica":     withClient("cli", "listing", "table"),
	cli + "cmd/warning":     withClient("cli", "listing", "table"),

	// What the command groups share.
	cli + "dialogue":    withClient("cli", "clusterops", "device", "preseed", "prompt", "table"),
	cli + "preseed":     append(withClient("cli", "clusterops", "device", "document", "table"), "spelling"),
	cli + "device":      withClient("cli", "instanceops", "table"),
	cli + "resource":    withClient("cli", "jsonfield", "listing", "table"),
	cli + "clusterops":  withClient("cli", "listing", "table"),
	cli + "backupfile":  withClient("cli"),
	cli + "kit":         withClient("cli"),
	cli + "instanceops": withClient("cli"),
	cli + "listing":     withClient("cli", "jsonfield", "table"),
	cli + "cli":         append(withClient("conf", "document", "prompt", "table"), "buildinfo", "hostaddr"),
	cli + "prompt":      {"api"},
	cli + "jsonfield":   {},

	cli + "session":     {cli + "cpace", "api"},
	cli + "cpace":       {},
	cli + "conf":        {"yamltext", "api"},
	cli + "document":    {"spelling", "yamltext"},
	cli + "gate":        {},
	cli + "pack":        {},
	cli + "table":       {"yamltext"},
	"cmd/internal/help": {}, // both programs explain themselves in the same way
	"client":            {"endorsement", "pathmtu", "api"},
	"api":               {},

	// For tests only; see TestWhatIsForTestsIsInNoProgram.
	cli + "clitest":              append(withClient("cli", "cmd/root", "conf"), "client/clienttest"),
	"client/clienttest":          {"api"},
	"cmd/internal/help/helptest": {},
	"test/random":                {},
	"test/bench":                 {"internal/testenv/crowd", "internal/testenv/loopback", "internal/testenv/ownnet", "test/internal/webdriver", "client", "internal/doctor/history", "internal/host/fence", "internal/host/hardware", "internal/host/runtime", "internal/trust", "api"},
	"test/alerts":                {},
	"test/install":               {},
	"test/automation":            {},
	"test/internal/binaries":     {},
	"test/cli":                   {},
	"test/crash":                 {},
	"internal/testenv/crowd":     {},
	"test/docs":                  {},
	"test/histories":             {},
	"test/hosts":                 {},
	"test/imports":               {},
	"internal/testenv/loopback":  {},
	"internal/testenv/liveness":  {"internal/wait"},
	"internal/testenv/memory":    {},
	"test/overload":              {},
	"internal/testenv/ownnet":    {},
	"test/internal/webdriver":    {},
	"internal/testenv/openapi":   {"api"},
	"internal/testenv/powerloss": {"internal/testenv/memory"},
	"internal/testenv/property":  {},
	"test/roundtrip":             {},
	"internal/testenv/seeds":     {},
	"test/internal/servers":      {"internal/testenv/loopback", "internal/config/application"},
	"test/vm":                    {},
	"test/interop":               {},
	"internal/testenv/registry":  {},
	"test/replay":                {},
	"test/style":                 {},
	"test/internal/report":       {},
	"test/web":                   {},
	"test/upgrade":               {},
}

// libraries says which packages may import each library, tests aside. What is not here
// may be imported by nobody.
var libraries = map[string][]string{
	"github.com/cloudflare/circl":      {cli + "cpace"},
	"github.com/coder/websocket":       {"internal/api", "internal/workload/remotecopy", "internal/workload/guest", "client", "client/clienttest", "internal/clustertest"},
	"github.com/coreos/go-systemd/v22": {"cmd/incusd"},
	"github.com/flosch/pongo2/v6":      {"internal/config/schedule", "internal/workload/images"},
	"github.com/getkin/kin-openapi":    {"internal/testenv/openapi"},
	"github.com/golang-jwt/jwt/v5":     {"internal/trust"},
	"github.com/google/renameio/v2":    {"internal/durable"},
	"github.com/google/go-cmp":         {cli + "clitest"},
	"github.com/google/uuid":           {"internal/api", "internal/workload/backups", "internal/controller/warnings", "internal/workload/remotecopy", "internal/workload/volumes", "internal/workload/moves", "internal/workload/exports", "internal/workload/snapshots", "internal/workload/images", "internal/server/audit", "internal/server/webhook", "internal/workload/catalog", "internal/daemon", "internal/workload/entities", "internal/workload/instances", "internal/cluster/join", "internal/membership", "internal/server/operations", "internal/raftstore", "internal/cluster/recovery", "internal/cluster/lifecycle", "internal/workload/replication", "internal/tokens"},
	"github.com/gorilla/mux":           {"internal/api"},
	"github.com/hashicorp/go-hclog":    {"internal/raftstore"},
	"github.com/hashicorp/go-memdb":    {"internal/state"},
	// The last two name the interface of Raft's log, and nothing else: see TestRaftStaysInTheStore.
	"github.com/hashicorp/raft":           {"internal/raftstore", "internal/daemon", "internal/clustertest"},
	"github.com/hashicorp/raft-boltdb/v2": {"internal/raftstore"},
	"github.com/klauspost/compress":       {"internal/compression", "internal/testenv/registry"},
	"github.com/klauspost/pgzip":          {"internal/compression"},
	"github.com/moby/sys/mountinfo":       {"internal/host/runtime", "internal/host/storage"},
	"github.com/cespare/xxhash/v2":        {"internal/host/storage/compare"},
	"github.com/netresearch/go-cron":      {"internal/config/schedule"},
	"pgregory.net/rapid":                  {"internal/testenv/property"},
	"github.com/pires/go-proxyproto":      {"internal/host/proxy/relay", "internal/server/listen"},
	"github.com/pkg/sftp":                 {"client/clienttest", cli + "cmd/file", cli + "cmd/instance", "internal/api", "internal/workload/instances/instancestest", "internal/host/runtime"},
	"github.com/prometheus/client_golang": {"internal/doctor/metrics"},
	"github.com/prometheus/common":        {"internal/doctor/metrics"},
	"github.com/prometheus/procfs":        {"internal/host/hardware"},
	"github.com/sethvargo/go-diceware":    {cli + "session"},
	"github.com/spf13/cobra": append(inCLI(
		"cli", "backupfile", "device", "listing", "resource",
		"cmd/admin", "cmd/admininit", "cmd/alias", "cmd/backup", "cmd/cluster", "cmd/clusterform", "cmd/config", "cmd/defaults", "cmd/file", "cmd/image", "cmd/info", "cmd/instance",
		"cmd/monitor", "cmd/network", "cmd/operation", "cmd/profile", "cmd/project", "cmd/query", "cmd/remote", "cmd/replica", "cmd/root", "cmd/storage", "cmd/version", "cmd/warning",
	), "cmd/incusd", "cmd/internal/help", "cmd/internal/help/helptest"),
	// Converting OCI images.
	"github.com/google/go-containerregistry": {"internal/workload/images/oci", "internal/testenv/registry"},
	"github.com/opencontainers/umoci":        {"internal/workload/images/oci"},
	"github.com/cyphar/filepath-securejoin":  {"internal/workload/images/oci"},
	"github.com/moby/sys/user":               {"internal/workload/images/oci"},

	"github.com/cilium/ebpf":         {"internal/host/fence"},
	"github.com/vishvananda/netlink": {"hostaddr", "internal/host/fence", "internal/host/linkcache", "internal/workload/guard", "internal/host/firewall", "internal/workload/forwards", "internal/host/network", "internal/host/runtime", "test/bench", "internal/testenv/ownnet"},
	"github.com/insomniacslk/dhcp":   {"internal/host/runtime"},
	"github.com/vishvananda/netns":   {"internal/host/network", "internal/host/runtime", "test/bench"},
	"go.etcd.io/bbolt":               {"internal/localstore", "internal/raftstore"},
	"go.yaml.in/yaml/v3":             {"api", "yamltext", cli + "conf", cli + "document", "internal/testenv/openapi"},
	"golang.org/x/crypto":            {"internal/trust", cli + "cmd/file", "internal/testenv/registry"},
	"golang.org/x/sync":              {"internal/allowance", "internal/api", "internal/workload/catalog", "internal/workload/instances"},
	"golang.org/x/sys":               {"hostaddr", "pathmtu", "internal/server/listen", "internal/host/fence", "internal/host/linkcache", "internal/host/pidfd", "internal/workload/guard", "internal/host/proxy", "internal/host/proxy/relay", "internal/host/firewall", "internal/workload/forwards", "client", cli + "cli", cli + "cmd/instance", cli + "cmd/remote", cli + "pack", "internal/api", "internal/host/archive", "internal/host/restic", "internal/durable", "internal/workload/images", "internal/workload/images/oci", "internal/workload/instances/spec", "internal/host/network", "internal/raftstore", "internal/host/hardware", "internal/host/runtime", "internal/host/runtime/consolelog", "internal/host/runtime/inside", "internal/host/storage", "internal/host/storage/compare", "internal/host/storage/delta", "test/bench", "internal/testenv/ownnet", "internal/testenv/powerloss"},
	"golang.org/x/term":              {cli + "cli", "cmd/incusd"},
	"golang.org/x/time":              {"internal/host/proxy/relay", cli + "session", "internal/api"},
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
	watchFolders(t)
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

// watchFolders looks into every folder of the project: go test remembers what a test has
// looked at, but not what go list has, and would otherwise call an old result this one's.
func watchFolders(t *testing.T) {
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

// library is the library that path belongs to, if it is neither ours nor of Go.
func library(path string) (string, bool) {
	first, _, _ := strings.Cut(path, "/")
	if !strings.Contains(first, ".") {
		return "", false
	}
	for lib := range libraries {
		if path == lib || strings.HasPrefix(path, lib+"/") {
			return lib, true
		}
	}
	return path, true
}

func TestImportsPointOneWay(t *testing.T) {
	all := packages(t)
	for path, p := range all {
		row, ok := allowed[path]
		if !ok && isOfDaemon(path) {
			continue // see TestDaemonImportsOnlyLowerLayers
		}
		if !ok {
			t.Errorf("%s has no row in allowed: say what it may import", path)
			continue
		}
		for _, imported := range p.Imports {
			if imported, ok := own(imported); ok && !slices.Contains(row, imported) {
				t.Errorf("%s imports %s; it may import %v", path, imported, row)
			}
		}
	}
	for path := range allowed {
		if _, ok := all[path]; !ok {
			t.Errorf("allowed has a row for %s, which does not exist", path)
		}
	}
}

// TestTheTableHasNoCircle: each way through the table ends at api.
func TestTheTableHasNoCircle(t *testing.T) {
	var visit func(path string, way []string)
	visit = func(path string, way []string) {
		if slices.Contains(way, path) {
			t.Fatalf("the table allows a circle: %v", append(way, path))
		}
		for _, next := range allowed[path] {
			visit(next, append(way, path))
		}
	}
	for _, path := range slices.Sorted(maps.Keys(allowed)) {
		visit(path, nil)
	}
}

func TestEachLibraryHasItsPlace(t *testing.T) {
	for path, p := range packages(t) {
		for _, imported := range p.Imports {
			lib, ok := library(imported)
			switch {
			case !ok:
			case libraries[lib] == nil:
				t.Errorf("%s imports %s, which has no row in libraries: is it worth it?", path, imported)
			case !slices.Contains(libraries[lib], path):
				t.Errorf("%s imports %s; only %v may", path, imported, libraries[lib])
			}
		}
	}
}

func TestCommandLineIsFreeOfTheDaemon(t *testing.T) {
	all := packages(t)
	for _, path := range []string{"cmd/incus", "client", "api"} {
		for _, dep := range all[path].Deps {
			if strings.HasPrefix(dep, module+"/internal/") || strings.Contains(dep, "hashicorp/") {
				t.Errorf("%s depends on %s", path, dep)
			}
		}
	}
}

func TestWhatIsForTestsIsInNoProgram(t *testing.T) {
	all := packages(t)
	for _, program := range programs {
		for _, dep := range all[program].Deps {
			if dep, ok := own(dep); ok && (strings.HasPrefix(dep, "test/") || strings.HasSuffix(dep, "test")) {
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
	for _, path := range libraries[lib] {
		if path == "internal/raftstore" {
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
		if path == "yamltext" || strings.HasPrefix(path, "test/") {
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

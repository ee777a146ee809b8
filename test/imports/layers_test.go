package imports

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// layers has the directories of internal, from the top. A package may import those of its own directory and of lower layers.
var layers = [][]string{
	{"clustertest"},
	{"testenv"},
	{"daemon"},
	{"api"},
	{"cluster"},
	{"doctor"},
	{"workload"},
	{"server"},
	{"membership"},
	{"tokens"},
	{"controller"},
	{"peer"},
	{"raftstore"},
	{"host", "state", "localstore", "trust"},
	{"config"},
	{"resolve"},
	{"base"},
	{"shared"},
}

// exceptions are the imports that the layers would forbid.
var exceptions = map[string][]string{
	"cmd/incusd":           {"client", "cmd/incusd/internal/early", "cmd/internal/help"},
	"internal/clustertest": {"client"},
}

func isOfDaemon(path string) bool {
	return path == "cmd/incusd" || strings.HasPrefix(path, "internal/") && !strings.HasPrefix(path, "internal/shared/")
}

// layerOf returns the directory of internal that has a package, and the index of its layer. The index is -1 for cmd/incusd.
func layerOf(path string) (directory string, layer int) {
	directory, _, _ = strings.Cut(strings.TrimPrefix(path, "internal/"), "/")
	return directory, slices.IndexFunc(layers, func(l []string) bool { return slices.Contains(l, directory) })
}

func mayImport(path, imported string) bool {
	if !strings.HasPrefix(imported, "internal/") {
		return imported == "api"
	}
	directory, layer := layerOf(path)
	importedDirectory, importedLayer := layerOf(imported)
	return importedDirectory == directory || importedLayer > layer
}

func TestDaemonImportsOnlyLowerLayers(t *testing.T) {
	for path, p := range packages(t) {
		if !isOfDaemon(path) {
			continue
		}
		for _, imported := range p.Imports {
			imported, ok := own(imported)
			if ok && !mayImport(path, imported) && !slices.Contains(exceptions[path], imported) {
				t.Errorf("%s imports %s, which is not in a lower layer", path, imported)
			}
		}
	}
}

func TestEachDirectoryOfInternalIsInALayer(t *testing.T) {
	entries, err := os.ReadDir("../../internal")
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		if _, layer := layerOf(entry.Name()); layer < 0 {
			t.Errorf("internal/%s is in no layer; prefer a package inside an existing directory", entry.Name())
		}
	}
}

func TestOnlyTheDocumentedPackagesArePublic(t *testing.T) {
	documented := []string{"api", "client", "client/clienttest"}
	for path := range packages(t) {
		top, _, _ := strings.Cut(path, "/")
		if !slices.Contains([]string{"cmd", "internal", "test"}, top) && !slices.Contains(documented, path) {
			t.Errorf("other modules can import %s, which docs/reference/go-client.md does not document; move it below internal", path)
		}
	}
}

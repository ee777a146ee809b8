package docs

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/state"
)

// limits has the numbers of the tables in docs/limits.md, each by the words before it.
var limits = map[string]string{
	"projects":                  number(state.MaxProjects),
	"profiles, of all projects": number(state.MaxProfiles),
	"storage volumes, of all projects and members":                               number(state.MaxVolumes),
	"instances, of all projects":                                                 number(state.MaxInstances),
	"storage pools and networks together":                                        number(state.MaxEntities),
	"images, of all projects":                                                    number(state.MaxImages),
	"aliases of images, of all projects":                                         number(state.MaxImageAliases),
	"cluster groups":                                                             number(state.MaxGroups),
	"trusted certificates of clients":                                            number(state.MaxCertificates),
	"tokens that can still be used":                                              number(state.MaxTokens),
	"warnings; the oldest resolved one makes room":                               number(state.MaxWarnings),
	"entries of the audit log; the oldest make room":                             size(state.MaxAudit),
	"those of restricted clients, apart from that":                               size(state.MaxRestrictedAudit),
	"name, in characters":                                                        number(api.MaxName),
	"keys of a configuration":                                                    number(state.MaxConfigKeys),
	"value of a key, or description":                                             size(state.MaxConfigValue),
	"keys and values of the server's configuration together":                     size(state.MaxConfigSize),
	"keys, values and description of a storage pool, network or volume together": size(state.MaxEntityConfig),
	"those of its keys that are one member's":                                    size(state.MaxPartConfig),
	"a storage pool or network with the keys of all members, as JSON":            size(state.MaxEntityRow),
	"devices of a profile":                                                       number(state.MaxDevices),
	"a project, profile, cluster group or member, as JSON":                       size(state.MaxCommand),
	"name, description and projects of a certificate together":                   size(state.MaxCertificateText),
	"body of a request":                                                          size(api.MaxBody),
}

func number(n int) string {
	if n < 1000 {
		return fmt.Sprint(n)
	}
	return fmt.Sprintf("%d,%03d", n/1000, n%1000)
}

func size(n int) string {
	if n < 1<<20 {
		return fmt.Sprintf("%d KiB", n>>10)
	}
	return fmt.Sprintf("%d MiB", n>>20)
}

func TestLimitsAreThoseOfTheCode(t *testing.T) {
	documented := map[string]string{}
	for _, row := range regexp.MustCompile(`(?m)^\| (.+) \| (\d.*) \|$`).FindAllStringSubmatch(read(t, "docs/limits.md"), -1) {
		documented[row[1]] = row[2]
	}
	for _, what := range slices.Sorted(maps.Keys(limits)) {
		if documented[what] != limits[what] {
			t.Errorf("docs/limits.md says of %q: %q, the code has %s", what, documented[what], limits[what])
		}
		delete(documented, what)
	}
	if len(documented) > 0 {
		t.Errorf("docs/limits.md has limits that this test does not compare: %s", strings.Join(slices.Sorted(maps.Keys(documented)), "; "))
	}
}

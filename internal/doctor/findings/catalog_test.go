package findings

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// matchesIn returns the first group of each match in the files of the project that glob selects. It requires a match.
func matchesIn(t *testing.T, glob, pattern string) (found []string) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join("../../..", glob))
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range regexp.MustCompile(pattern).FindAllSubmatch(text, -1) {
			found = append(found, string(match[1]))
		}
	}
	if len(found) == 0 {
		t.Fatalf("nothing in %s matches %s", glob, pattern)
	}
	return found
}

func isKnown(code string) bool {
	return slices.Contains(Codes(), Code(code)) || len(kindsOf(Code(code))) > 0
}

func warningTypes() []string {
	return collect.Map(Catalog, func(k WarningKind) string { return k.Type })
}

func TestCatalogHasEachTypeOfWarningOnce(t *testing.T) {
	declared := matchesIn(t, "internal/state/*.go", `\bWarn[A-Z]\w* += "(.+)"`)
	listed := warningTypes()
	slices.Sort(declared)
	slices.Sort(listed)
	if !slices.Equal(listed, declared) {
		t.Errorf("the catalog has\n%q\nand package state\n%q", listed, declared)
	}
	for _, k := range Catalog {
		if k.Code == "" || k.ReportedAs != "" && !slices.Contains(Codes(), k.ReportedAs) || k.HostSeverity != "" && !k.Polled {
			t.Errorf("invalid row %+v", k)
		}
	}
}

func TestEachCodeBelongsToAFindingOrAWarning(t *testing.T) {
	for _, code := range matchesIn(t, "internal/doctor/findings/*.go", `\w +Code = "(\w+)"`) {
		if !isKnown(code) {
			t.Errorf("%s is neither in Codes nor in Catalog", code)
		}
	}
}

func TestAlertsSelectExistingWarnings(t *testing.T) {
	for _, selector := range matchesIn(t, "packaging/monitoring/alerts.yml", `\bwarning=~?"([^"]+)"`) {
		selected := collect.Filter(warningTypes(), regexp.MustCompile("^(?:"+selector+")$").MatchString)
		if want := strings.Count(selector, "|") + 1; len(selected) != want {
			t.Errorf("%s selects %q, want %d types", selector, selected, want)
		}
	}
}

func TestWebPageNamesExistingCodesAndNoTitles(t *testing.T) {
	const page = "internal/server/webui/page/"
	for _, code := range slices.Concat(
		matchesIn(t, page+"*/problems.js", `"([a-z]+(?:_[a-z]+)+)"`),
		matchesIn(t, page+"core/problems.js", `(?:kind: |kind === |code === |add\()"([a-z_]+)"`),
		matchesIn(t, page+"views/problems.js", `(?:case |kind === )"([a-z_]+)"`),
		matchesIn(t, page+"core/inventory.js", `(?m)^ +([a-z]+(?:_[a-z]+)+): `),
	) {
		if !isKnown(code) {
			t.Errorf("the page names the unknown code %s", code)
		}
	}
	for _, text := range matchesIn(t, page+"*/problems.js", `"([A-Z][^"\n]+)"`) {
		if CodeOf(text) != "" {
			t.Errorf("the page has the title %q", text)
		}
	}
}

func TestManualGivesEachWarningItsCode(t *testing.T) {
	rows := matchesIn(t, "docs/reference/findings.md", "(?m)^\\| (`[A-Z][^|]+\\|[^|]+)\\|")
	for _, k := range Catalog {
		row, _ := collect.Find(rows, func(row string) bool { return strings.Contains(row, "`"+k.Type+"`") })
		if !strings.Contains(row, "`"+string(k.Code)+"`") {
			t.Errorf("no row has %s with the code %s", k.Type, k.Code)
		}
	}
}

func TestFindingNamesTheWarningAboutItsProblem(t *testing.T) {
	host := func(p api.HostProblem) func(*Evidence) {
		return func(e *Evidence) { e.member("m2").Report.Host = &api.MemberHost{Problems: []api.HostProblem{p}} }
	}
	for _, tt := range []struct {
		code, warning Code
		entity        string
		do            func(*Evidence)
	}{
		{PoolFailed, EntityErrored, "p1", func(e *Evidence) { e.Entities = []Entity{{ID: "p1", Member: "m2", Failed: true}} }},
		{EntityErrored, EntityErrored, "n1", func(e *Evidence) { e.Entities = []Entity{{ID: "n1", Member: "m2", Errored: true}} }},
		{EntityPending, "", "", func(e *Evidence) { e.Entities = []Entity{{ID: "n1", Member: "m2"}} }},
		{FirewallBlocks, FirewallBlocks, "n1", host(api.HostProblem{Code: string(FirewallBlocks), NetworkID: "n1"})},
		{PoolDegraded, PoolDegraded, "p1", host(api.HostProblem{Code: string(PoolDegraded), PoolID: "p1"})},
		{RolloutStopped, RolloutStopped, "r1", func(e *Evidence) { e.Rollout = Rollout{ID: "r1", Failure: "a hook has failed"} }},
		{InstanceUnhealthy, InstanceRestarted, "e1", func(e *Evidence) { e.warn(state.WarnRestarts, "id2", "restarted").Instance = "web" }},
		{DiskSlow, MemberSlow, CauseDisk, func(e *Evidence) {
			disk := &e.member("m2").Report.Disk
			disk.Writes, disk.P99MS = minWrites, 900
		}},
	} {
		e := healthy(3)
		tt.do(e)
		got := Diagnose(*e)
		if len(got) != 1 || got[0].Code != string(tt.code) || got[0].WarningCode != string(tt.warning) || got[0].EntityID != tt.entity {
			t.Errorf("got %+v, want %s with the warning %q about %q", got, tt.code, tt.warning, tt.entity)
		}
	}
}

package findings

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
)

func (d *diagnosis) versions() {
	byVersion := make(map[string][]string)
	oldest, newest := 0, 0
	for i, m := range d.reported() {
		byVersion[m.Report.Build] = append(byVersion[m.Report.Build], m.Name)
		if i == 0 {
			oldest = m.Report.CommandVersion
		}
		oldest = min(oldest, m.Report.CommandVersion)
		newest = max(newest, m.Report.CommandVersion)
	}
	if len(byVersion) > 1 {
		var parts, all []string
		for _, version := range slices.Sorted(maps.Keys(byVersion)) {
			parts = append(parts, fmt.Sprintf("%s on %s", version, list(byVersion[version])))
			all = append(all, byVersion[version]...)
		}
		d.add(api.SeverityNotice, VersionsDiffer, all, fmt.Sprintf("The members run different versions: %s", strings.Join(parts, "; ")),
			"upgrade all members to the newest of these versions; see docs/how-to/upgrade.md")
	}
	if oldest < newest {
		var old []string
		for _, m := range d.reported() {
			if m.Report.CommandVersion == oldest {
				old = append(old, m.Name)
			}
		}
		d.add(api.SeverityWarning, CommandVersion, old,
			fmt.Sprintf("%s %s only command version %d, and other members version %d; newer features are disabled until all support them",
				list(old), verb(old, "supports", "support"), oldest, newest),
			fmt.Sprintf("upgrade %s", list(old)))
	}
}

package findings

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
)

// maxRecords bounds the instances and volumes that one finding names.
const maxRecords = 50

// noData reports the instances and volumes whose data are missing, by member.
func (d *diagnosis) noData() {
	byMember := map[string][]api.RecordWithoutData{}
	for _, r := range d.WithoutData {
		byMember[r.Location] = append(byMember[r.Location], r)
	}
	for _, member := range slices.Sorted(maps.Keys(byMember)) {
		d.recordsWithoutData([]string{member}, " of "+member, byMember[member])
	}
}

func (d *diagnosis) recordsWithoutData(members []string, owner string, records []api.RecordWithoutData) {
	if len(records) == 0 {
		return
	}
	d.add(api.SeverityWarning, NoData, members, fmt.Sprintf("These records%s have no data: %s", owner, listRecords(records)),
		"unless their disk returns, restore them with `incus backup restore --missing`, or from exports with `incus storage volume import` "+
			"and `incus import`; or delete them. See docs/reference/restores.md, \"Records without data\"")
}

// listRecords names at most maxRecords instances and volumes.
func listRecords(records []api.RecordWithoutData) string {
	names := collect.Map(records[:min(len(records), maxRecords)], api.RecordWithoutData.String)
	if more := len(records) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(names, ", ")
}

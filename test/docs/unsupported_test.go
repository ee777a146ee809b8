package docs

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"incusd/internal/config/keys"
	"incusd/internal/config/schema"
	"incusd/internal/host/network"
	"incusd/internal/host/storage"
)

const unsupportedIntro = `# Unsupported settings

<!-- Generated from the schemas by make docs. -->

These keys are validated and stored, so that configurations written for Incus load, but they do not work here. Setting one
succeeds with a warning: on stderr of ´incus´, in the response header ´X-Incus-Warning´ and in the daemon's log.

    $ incus config set web1 security.secureboot=false
    Warning: "security.secureboot" has no effect: it applies to virtual machines, which are not supported

A key that promises a protection, a limit or a device also keeps the container from starting. Where a reason names a
condition, the key works otherwise. A pool's ´volume.KEY´ behaves like ´KEY´ of a volume. The server's keys are in
[the configuration reference](configuration.md#server-keys-without-effect).
`

func TestUnsupportedPageIsCurrent(t *testing.T) {
	all := schema.Tables()
	for _, driver := range storageDrivers {
		all["storage pool"] = append(all["storage pool"], storage.PoolKeys(driver)...)
		all["storage volume"] = append(all["storage volume"], storage.VolumeKeys(driver)...)
	}
	for _, kind := range network.Types() {
		all["network, "+kind] = network.Keys(kind)
	}
	page := strings.ReplaceAll(unsupportedIntro, "´", "`")
	for _, object := range slices.Sorted(maps.Keys(all)) {
		if rows := gapRows(all[object]); rows != "" {
			page += "\n## " + strings.ToUpper(object[:1]) + object[1:] + "\n\n| Key | Result | Reason |\n|---|---|---|\n" + rows
		}
	}
	page += "\n## Refused keys\n\nThese keys cannot be set, nor can those of OVN networks and of remote storage drivers.\n\n" +
		"| Object | Key | Reason |\n|---|---|---|\n" +
		refusalRows("Network", "*", network.Refused()) + refusalRows("Storage volume", "", storage.RefusedVolumeKeys())
	generated(t, "docs/reference/unsupported.md", page)
}

// refusalRows returns a table row for each refused key. suffix marks the names as prefixes.
func refusalRows(object, suffix string, reasons map[string]string) (rows string) {
	for _, key := range slices.Sorted(maps.Keys(reasons)) {
		rows += "| " + object + " | `" + key + suffix + "` | " + reasons[key] + " |\n"
	}
	return rows
}

// gapRows returns a table row for each group of keys with the same gap.
func gapRows(table keys.Table) string {
	byGap := map[string][]string{}
	for _, k := range table.Sorted() {
		if k.Gap.Reason != "" {
			cells := k.Gap.Consequence() + " | " + k.Gap.Reason
			byGap[cells] = append(byGap[cells], code(k.Name))
		}
	}
	var rows []string
	for cells, names := range byGap {
		rows = append(rows, "| "+strings.Join(names, ", ")+" | "+cells+" |\n")
	}
	slices.Sort(rows)
	return strings.Join(rows, "")
}

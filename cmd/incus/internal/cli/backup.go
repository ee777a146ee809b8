package cli

import (
	"fmt"
	"strings"
)

// IncompleteBackup says that a backup lacks the host paths of some disks.
func IncompleteBackup(disks []string) string {
	quoted := NamesOf(disks, func(name string) string { return fmt.Sprintf("%+q", name) })
	if len(disks) == 1 {
		return "incomplete: lacks the host path of the disk " + quoted[0]
	}
	return "incomplete: lacks the host paths of the disks " + strings.Join(quoted, ", ")
}

package table

import "github.com/fvbommel/sortorder"

// compareRows compares rows by the first cells that differ, in natural order. An empty cell comes after all others.
func compareRows(a, b []string) int {
	for i := range a {
		switch {
		case a[i] == b[i]:
		case a[i] == "":
			return 1
		case b[i] == "":
			return -1
		default:
			return sortorder.NaturalCompare(a[i], b[i])
		}
	}
	return 0
}

package schedule

import (
	"fmt"
	"strconv"
	"strings"
)

// Keep is a parsed backups.keep: how many of the latest backups stay, and for how many hours, days, weeks, months and years one
// each. The zero value keeps all backups.
type Keep struct{ Last, Hourly, Daily, Weekly, Monthly, Yearly int }

// Union returns the policy that keeps the backups of both k and other.
func (k Keep) Union(other Keep) Keep {
	if k == (Keep{}) || other == (Keep{}) {
		return Keep{}
	}
	return Keep{
		Last: max(k.Last, other.Last), Hourly: max(k.Hourly, other.Hourly), Daily: max(k.Daily, other.Daily),
		Weekly: max(k.Weekly, other.Weekly), Monthly: max(k.Monthly, other.Monthly), Yearly: max(k.Yearly, other.Yearly),
	}
}

// maxKeep bounds each number of a Keep.
const maxKeep = 100000

// ParseKeep parses rules such as "daily=7 weekly=4", which spaces or commas separate.
func ParseKeep(text string) (keep Keep, err error) {
	counts := map[string]*int{
		"last": &keep.Last, "hourly": &keep.Hourly, "daily": &keep.Daily, "weekly": &keep.Weekly, "monthly": &keep.Monthly, "yearly": &keep.Yearly,
	}
	for rule := range strings.FieldsSeq(strings.ReplaceAll(text, ",", " ")) {
		name, value, _ := strings.Cut(rule, "=")
		n, err := strconv.Atoi(value)
		switch count := counts[name]; {
		case count == nil:
			return Keep{}, fmt.Errorf("unknown rule %.40q: expected last, hourly, daily, weekly, monthly or yearly, as in daily=7", rule)
		case err != nil || n < 1 || n > maxKeep:
			return Keep{}, fmt.Errorf("invalid rule %.40q: expected a number from 1 to %d, as in %s=7", rule, maxKeep, name)
		case *count != 0:
			return Keep{}, fmt.Errorf("the rule %s is given twice", name)
		default:
			*count = n
		}
	}
	return keep, nil
}

package api

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

var errExpiry = errors.New("Invalid expiry expression: expected whole numbers with the units S (seconds), M (minutes), H (hours), " +
	`d (days), w (weeks), m (months) or y (years), each at most once, such as "24H" or "1d 12H"`)

// maxYears is the longest expiry. A later date is as good as never, and a year beyond 9999 cannot be written down.
const maxYears = 1000

// Expiry adds an expression such as "1d 12H" to from. It counts by the calendar, as time.AddDate does: a month after
// January 31 is March 2 or 3. Units are S, M, H, d, w, m and y (seconds, minutes, hours, days, weeks, months, years),
// each at most once. A blank expression means never, which is the zero time.
func Expiry(expr string, from time.Time) (time.Time, error) {
	fields := strings.Fields(expr)
	if len(fields) == 0 {
		return time.Time{}, nil
	}
	counts := map[byte]int{}
	for _, field := range fields {
		unit := field[len(field)-1]
		n, err := expiryCount(field[:len(field)-1])
		if _, twice := counts[unit]; err != nil || twice || strings.IndexByte("SMHdwmy", unit) < 0 {
			return time.Time{}, errExpiry
		}
		counts[unit] = n
	}
	seconds := int64(counts['S']) + int64(counts['M'])*60 + int64(counts['H'])*3600
	days := counts['d'] + 7*counts['w'] + int(seconds/86400) // whole days are added apart, since a Duration ends after 292 years
	expires := from.AddDate(counts['y'], counts['m'], days).Add(time.Duration(seconds%86400) * time.Second)
	if expires.Year()-from.Year() > maxYears {
		return time.Time{}, errExpiry
	}
	return expires, nil
}

// expiryCount reads a count of at most nine digits, so that no sum of counts overflows.
func expiryCount(digits string) (int, error) {
	if len(digits) > 9 || strings.Trim(digits, "0123456789") != "" {
		return 0, errExpiry
	}
	return strconv.Atoi(digits)
}

// ExpiryWarning returns a warning if a valid expression has more than usualMonths in the unit m, which most other programs
// use for minutes. It also warns of months beside hours or seconds, as in "1H 30m". Otherwise it returns "".
func ExpiryWarning(expr string, usualMonths int) string {
	if _, err := Expiry(expr, time.Time{}); err != nil {
		return ""
	}
	for field := range strings.FieldsSeq(expr) {
		digits, isMonths := strings.CutSuffix(field, "m")
		months, _ := expiryCount(digits)
		if isMonths && (months > usualMonths || months > 0 && strings.ContainsAny(expr, "HS")) {
			return fmt.Sprintf("the unit of %dm is months; for minutes, write %dM", months, months)
		}
	}
	return ""
}

// UsualSnapshotMonths is the argument of ExpiryWarning for snapshots, which are often kept for some months.
const UsualSnapshotMonths = 12

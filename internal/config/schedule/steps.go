package schedule

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Incus accepts more expressions than the cron library does: steps beyond the end of a range, names in any field, and elements
// that never match. This file rewrites them into lists of values.

// The positions of the fields.
const (
	minuteField = iota
	hourField
	dayField
	monthField
	weekdayField
)

// A fieldRange has the values of a cron field.
type fieldRange struct{ first, last int }

var fieldRanges = [5]fieldRange{{0, 59}, {0, 23}, {1, 31}, {1, 12}, {0, 7}}

var (
	numbers = strings.NewReplacer("SUN", "0", "MON", "1", "TUE", "2", "WED", "3", "THU", "4", "FRI", "5", "SAT", "6",
		"JAN", "1", "FEB", "2", "MAR", "3", "APR", "4", "MAY", "5", "JUN", "6",
		"JUL", "7", "AUG", "8", "SEP", "9", "OCT", "10", "NOV", "11", "DEC", "12")
	// rangeElement matches START, START-END and *, each with an optional /STEP. Further ends have no effect.
	rangeElement = regexp.MustCompile(`^(?:\*|(\+?\d+)(?:-(\+?\d+)(?:-[^/]*)?)?)(?:/(\+?\d+))?$`)
	// dayElement matches 15W, 5#L and 5#2.
	dayElement = regexp.MustCompile(`^(\d+)(W|#L|#(\d+))$`)
)

// expandFields rewrites the fields of an expression. never is true if no time matches them. Invalid elements stay as they are.
func expandFields(fields []string) (expanded []string, never bool) {
	var empty [5]bool
	for n, field := range fields {
		field = expandField(n, numbers.Replace(field))
		empty[n] = field == ""
		if empty[n] {
			field = "*"
		}
		expanded = append(expanded, field)
	}
	// If both day fields are restricted, either may match.
	noDay := (empty[dayField] || empty[weekdayField]) && expanded[dayField] == "*" && expanded[weekdayField] == "*"
	return expanded, noDay || empty[minuteField] || empty[hourField] || empty[monthField]
}

func expandField(position int, field string) string {
	var all []string
	for element := range strings.SplitSeq(field, ",") {
		if element == "*" {
			return element
		}
		values, ok := expandRange(position, element)
		if !ok {
			values = expandDay(position, element)
		}
		all = append(all, values...)
	}
	slices.Sort(all)
	return strings.Join(slices.Compact(all), ",")
}

// expandRange returns the values of a rangeElement. A step beyond the end of the range leaves the first value, so */24 is hour 0.
func expandRange(position int, element string) (values []string, ok bool) {
	match := rangeElement.FindStringSubmatch(element)
	if match == nil {
		return nil, false
	}
	r := fieldRanges[position]
	start, end, step := number(match[1], r.first), number(match[2], r.last), number(match[3], 1)
	isOpen := match[2] == "" && match[3] != ""
	switch {
	case match[2] == "" && match[3] == "":
		end = start
	case isOpen && start == 0 && r.first == 1: // 0/5 means the multiples of 5, also for days and months
		start = step
	case position == weekdayField && start == 7 && (isOpen || end != 7): // Sunday
		start = 0
	}
	if step <= 0 || start < r.first || end > r.last || start > end && !isOpen {
		return nil, false
	}
	for value := start; value <= end; value += min(step, r.last+1) {
		values = append(values, strconv.Itoa(value))
	}
	return values, true
}

// expandDay returns an element as it is, unless it is a dayElement with a number that is out of range.
func expandDay(position int, element string) []string {
	match := dayElement.FindStringSubmatch(element)
	if match == nil {
		return []string{element}
	}
	day, nth := number(match[1], 0), number(match[3], 1)
	switch {
	case day < 0 || nth < 0:
	case position == dayField && match[2] == "W" && day == 0:
		return []string{"1W"}
	case position == dayField && match[2] == "W" && day > 31:
		return nil
	case position == weekdayField && match[2] == "#L":
		return []string{strconv.Itoa(day%7) + "#L"}
	case position == weekdayField && match[3] != "" && (day > 7 || nth == 0 || nth > 5):
		return nil
	}
	return []string{element}
}

// number returns the value of digits, or unset if there are none. It is -1 if the value is too large.
func number(digits string, unset int) int {
	if digits == "" {
		return unset
	}
	n, err := strconv.Atoi(digits)
	if err != nil {
		return -1
	}
	return n
}

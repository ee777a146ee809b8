package policy

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A fieldRange has the values of a cron field. names begin at the value first.
type fieldRange struct {
	first, last int
	names       []string
}

var fieldRanges = [5]fieldRange{
	{0, 59, nil},
	{0, 23, nil},
	{1, 31, nil},
	{1, 12, strings.Fields("JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC")},
	{0, 7, strings.Fields("SUN MON TUE WED THU FRI SAT")},
}

// stepElement matches START/STEP and START-END/STEP.
var stepElement = regexp.MustCompile(`^(\*|\w+)(?:-(\w+))?/(\d+)$`)

// expandSteps replaces each list element that has a step by its values. A step beyond the end of the range leaves the first
// value, so */24 is hour 0. Invalid elements stay as they are.
func (r fieldRange) expandSteps(field string) string {
	elements := strings.Split(field, ",")
	for n, element := range elements {
		if values := r.valuesOf(element); len(values) > 0 {
			elements[n] = strings.Join(values, ",")
		}
	}
	return strings.Join(elements, ",")
}

func (r fieldRange) valuesOf(element string) (values []string) {
	match := stepElement.FindStringSubmatch(element)
	if match == nil {
		return nil
	}
	start, end := r.first, r.last
	step, err := strconv.Atoi(match[3])
	if match[1] != "*" {
		start = r.number(match[1])
	}
	if match[2] != "" {
		end = r.number(match[2])
	}
	if start == 0 && r.first == 1 && match[2] == "" { // 0/5 means the multiples of 5, also for days and months
		start = step
	}
	if err != nil || step == 0 || start < r.first || end > r.last {
		return nil
	}
	for value := start; value <= end; value += min(step, r.last+1) {
		values = append(values, strconv.Itoa(value))
	}
	return values
}

// number returns the value of a number or name, or -1.
func (r fieldRange) number(text string) int {
	if n := slices.Index(r.names, text); n >= 0 {
		return r.first + n
	}
	if n, err := strconv.Atoi(text); err == nil {
		return n
	}
	return -1
}

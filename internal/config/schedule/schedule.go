package schedule

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"regexp"
	"slices"
	"strings"
	"time"

	cron "github.com/netresearch/go-cron"
)

const (
	maxSchedule = 1024
	// clockCorrection is the smallest backward jump of the clock that counts as a correction, as in Vixie cron. After a
	// smaller one, a schedule waits until the clock has caught up.
	clockCorrection = 3 * time.Hour
)

// aliases have the verbs [1] for a minute and [2] for an hour, which differ among parents to spread the load.
var aliases = map[string]string{
	"@hourly": "%[1]d * * * *", "@midnight": "%[1]d 0 * * *", "@daily": "%[1]d %[2]d * * *", "@weekly": "%[1]d %[2]d * * 0",
	"@monthly": "%[1]d %[2]d 1 * *", "@yearly": "%[1]d %[2]d 1 1 *", "@annually": "%[1]d %[2]d 1 1 *",
}

// intervals are the aliases that Incus inherits from its cron library.
var intervals = map[string]string{
	"@always": "* * * * *", "@5minutes": "*/5 * * * *", "@10minutes": "*/10 * * * *", "@15minutes": "*/15 * * * *",
	"@30minutes": "*/30 * * * *",
}

var (
	parser = cron.MustNewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Extended | cron.DowOrDom).
		WithMaxSearchYears(8)
	// lastWeekday matches 5L, the last Friday of a month, which the library spells 5#L.
	lastWeekday = regexp.MustCompile(`(\d|SUN|MON|TUE|WED|THU|FRI|SAT|JAN|FEB|MAR|APR|MAY|JUN|JUL|AUG|SEP|OCT|NOV|DEC)L`)
	// field matches a field without empty list elements, which the library would skip.
	field = regexp.MustCompile(`^[0-9A-Z*/#+-]+(,[0-9A-Z*/#+-]+)*$`)
)

// A Schedule is a parsed snapshots.schedule. The zero value is never due.
type Schedule struct {
	// Startup asks for a snapshot before each start of an instance.
	Startup bool
	// Impossible is the first expression that matches no date, such as one for 31 February.
	Impossible string
	lines      []line
}

type line struct {
	cron.Schedule
	// everyHour is true if the hour field is a wildcard.
	everyHour bool
}

// ParseSchedule parses cron expressions and aliases, separated by a comma and a space. parent is the ID of the instance or
// volume.
func ParseSchedule(text, parent string) (s Schedule, err error) {
	if len(text) > maxSchedule {
		return s, fmt.Errorf("the schedule is longer than %d bytes", maxSchedule)
	}
	hash := fnv.New32a()
	hash.Write([]byte(parent))
	for part := range strings.SplitSeq(text, ", ") {
		part = strings.TrimSpace(part)
		switch word := strings.ToLower(part); {
		case text == "", word == "@never":
			continue
		case word == "@startup":
			s.Startup = true
			continue
		case aliases[word] != "":
			part = fmt.Sprintf(aliases[word], hash.Sum32()%60, hash.Sum32()/60%24)
		case intervals[word] != "":
			part = intervals[word]
		}
		l, err := parseLine(part)
		if err != nil {
			return Schedule{}, err
		}
		if l.Schedule != nil {
			s.lines = append(s.lines, l)
		}
		if !l.matchesAnyDate() {
			s.Impossible = cmp.Or(s.Impossible, part)
		}
	}
	return s, nil
}

// Runs reports whether the schedule is ever due.
func (s Schedule) Runs() bool { return slices.ContainsFunc(s.lines, line.matchesAnyDate) }

// matchesAnyDate searches one whole cycle of the weekdays and leap years.
func (l line) matchesAnyDate() bool {
	for year := 2000; year < 2028 && l.Schedule != nil; year += 7 {
		if !l.Next(time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)).IsZero() {
			return true
		}
	}
	return false
}

// parseLine returns the zero line for an expression with a field that matches nothing.
func parseLine(text string) (line, error) {
	invalid := fmt.Errorf("Error parsing cron expr: %s", text) //nolint // text of the protocol
	fields := strings.Fields(strings.ToUpper(strings.ReplaceAll(text, "?", "*")))
	if len(fields) != 5 || slices.ContainsFunc(fields, func(f string) bool { return !field.MatchString(f) }) {
		return line{}, invalid
	}
	fields[weekdayField] = lastWeekday.ReplaceAllString(fields[weekdayField], "$1#L")
	parsed, err := parser.Parse(strings.Join(fields, " "))
	never := false
	if err != nil { // the library is stricter than Incus
		var expanded []string
		expanded, never = expandFields(fields)
		parsed, err = parser.Parse(strings.Join(expanded, " "))
	}
	switch {
	case err != nil:
		return line{}, fmt.Errorf("%w: %v", invalid, err)
	case never:
		return line{}, nil
	}
	return line{parsed, strings.HasPrefix(fields[hourField], "*")}, nil
}

// Due reports whether a run lies after last and not after now, in the zone of now. However many do, one snapshot serves them.
//
// When daylight saving time begins, a run in the skipped hour is due right after it. When it ends, a run at a fixed hour is
// not repeated, while one for every hour continues.
func (s Schedule) Due(last, now time.Time) bool {
	if last.Sub(now) > clockCorrection { // otherwise a clock that was once years ahead would end the schedule
		return len(s.lines) > 0
	}
	_, offsetNow := now.Zone()
	_, offsetThen := last.In(now.Location()).Zone()
	for _, l := range s.lines {
		from := wallClock(last, offsetThen)
		if l.everyHour {
			from = wallClock(last, offsetNow)
		}
		if next := l.Next(from); !next.IsZero() && !next.After(wallClock(now, offsetNow)) {
			return true
		}
	}
	return false
}

// wallClock returns the reading of a clock with an offset from UTC, as a time in UTC.
func wallClock(t time.Time, offset int) time.Time {
	return t.UTC().Add(time.Duration(offset) * time.Second)
}

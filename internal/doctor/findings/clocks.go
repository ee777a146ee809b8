package findings

import (
	"fmt"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/shared/textfmt"
)

// clocks compares the members' clocks. Whether a member is online does not depend on them, but the expiry of tokens
// and the dates of certificates do.
func (d *diagnosis) clocks() {
	known := slices.DeleteFunc(slices.Clone(d.Members), func(m Member) bool { return !m.ClockKnown })
	if len(known) < 2 {
		return
	}
	median := medianOffset(known)
	if len(known) == 2 {
		d.twoClocks(known[0], known[1])
		return
	}
	for _, m := range known {
		off := m.Offset - median
		if severity := skewSeverity(off, m.Uncertainty); severity != "" {
			d.add(severity, ClockSkew, []string{m.Name},
				fmt.Sprintf("The clock of %s is %s %s the other members' clocks",
					m.Name, textfmt.RoughDuration(off.Abs()), aheadOrBehind(off)),
				clockStep(m.Name))
		}
	}
}

// medianOffset returns how far the median of the members' clocks is ahead of By's.
func medianOffset(known []Member) time.Duration {
	offsets := collect.Map(known, func(m Member) time.Duration { return m.Offset })
	slices.Sort(offsets)
	return offsets[(len(offsets)-1)/2]
}

// clusterTime returns the time by which certificates are checked. If By's clock is wrong, that is the time of the other
// members.
func (d *diagnosis) clusterTime() time.Time {
	known := slices.DeleteFunc(slices.Clone(d.Members), func(m Member) bool { return !m.ClockKnown })
	if len(known) < 3 {
		return d.Now
	}
	if off := medianOffset(known); off.Abs() > clockError {
		return d.Now.Add(off)
	}
	return d.Now
}

// twoClocks compares two clocks. If they differ, either may be wrong.
func (d *diagnosis) twoClocks(a, b Member) {
	off := b.Offset - a.Offset
	if severity := skewSeverity(off, max(a.Uncertainty, b.Uncertainty)); severity != "" {
		d.add(severity, ClockSkew, []string{a.Name, b.Name},
			fmt.Sprintf("The clock of %s is %s %s that of %s", b.Name, textfmt.RoughDuration(off.Abs()), aheadOrBehind(off), a.Name),
			clockStep(a.Name+" and "+b.Name))
	}
}

// skewSeverity classifies a clock offset, less its uncertainty.
func skewSeverity(off, uncertainty time.Duration) string {
	switch certain := off.Abs() - uncertainty; {
	case certain > clockError:
		return api.SeverityError
	case certain > clockWarning:
		return api.SeverityWarning
	}
	return ""
}

func aheadOrBehind(off time.Duration) string {
	if off > 0 {
		return "ahead of"
	}
	return "behind"
}

func clockStep(where string) string {
	return fmt.Sprintf("synchronize the clock of %s with NTP (chronyc tracking, timedatectl); "+
		"token and certificate expiry depend on it, and a skew above one minute prevents joins", where)
}

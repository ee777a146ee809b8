package info

import (
	"fmt"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

// writeHealth writes an instance's outage, the result of its health check, and its recent automatic restarts. s may be nil.
func writeHealth(a *cli.App, s *api.InstanceState) {
	o := outline{w: a.Stdout}
	if s != nil && s.Outage != "" {
		fmt.Fprintln(a.Stdout)
		o.line("Should run, but is down", s.Outage)
	}
	if s != nil && s.Health != nil {
		fmt.Fprintln(a.Stdout)
		o.section("Health", func(o outline) {
			status := strings.ToUpper(s.Health.Status)
			if s.Health.Paused {
				status += " (paused)"
			}
			o.line("Status", status)
			o.line("Last probe", a.FormatTime(s.Health.CheckedAt))
			o.line("Failure", s.Health.Failure)
			if s.Health.Failures > 0 {
				o.line("Consecutive failures", strconv.Itoa(s.Health.Failures))
			}
		})
	}
	if s != nil && s.Restarts != nil {
		fmt.Fprintln(a.Stdout)
		o.section("Automatic restarts", func(o outline) {
			o.line("Count", strconv.Itoa(s.Restarts.Count))
			o.line("Cause", s.Restarts.Cause)
			if next := s.Restarts.NextAt; !next.IsZero() { // the delay begins at one second
				o.line("Next", next.In(a.Location).Format("2006/01/02 15:04:05 MST"))
			}
		})
	}
}

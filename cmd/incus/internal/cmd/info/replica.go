package info

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// writeReplica prints the state of an instance's replica, if it has one.
func writeReplica(ctx context.Context, a *cli.App, c *client.Client, i *api.InstanceFull) error {
	if i.ExpandedConfig["replication.interval"] == "" && i.ExpandedConfig["replication.failover"] != "auto" {
		return nil
	}
	r, err := c.Replica(ctx, i.Name)
	if errors.Is(err, api.NotFound) {
		return nil
	} else if err != nil {
		return err
	}
	fmt.Fprintln(a.Stdout)
	outline{w: a.Stdout}.section("Replica", func(o outline) {
		o.line("State", strings.ToUpper(r.State))
		o.line("Holder", cmp.Or(r.Holder, "none"))
		o.line("Next holder", r.NextHolder)
		o.line("Interval", r.Interval)
		if r.AgeSeconds >= 0 {
			o.line("Age", (time.Duration(r.AgeSeconds) * time.Second).String())
		}
		o.line("Failure", r.Failure)
		o.line("Failover", strings.ToUpper(r.Failover))
		o.line("Reason", r.FailoverReason)
		if p := r.Promotion; p != nil {
			outcome := fmt.Sprintf("with a replica %s old", p.At.Sub(p.CapturedAt).Round(time.Second))
			if p.Undone {
				outcome = "undone without a loss"
			}
			o.line("Last promotion", fmt.Sprintf("%s from %s (%s), %s", a.FormatTime(p.At), p.From, p.Cause, outcome))
		}
	})
	return nil
}

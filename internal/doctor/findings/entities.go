package findings

import (
	"cmp"
	"fmt"

	"incusd/api"
)

// entities checks pools, networks and volumes. Each one with a problem on a member is a finding.
func (d *diagnosis) entities() {
	for _, e := range d.Entities {
		m, ok := d.member(e.Member)
		switch {
		case e.Failed:
			d.poolFailed(e, e.Member)
		case e.Errored:
			reason := cmp.Or(e.Reason, "no reason was reported")
			next := fmt.Sprintf("fix the cause on %s, then run the command that created, changed or deleted %s again", e.Member, e.Name)
			if e.Retries {
				next = fmt.Sprintf("fix the cause on %s, which retries by itself", e.Member)
			}
			d.addAbout(e.ID, api.SeverityError, EntityErrored, []string{e.Member},
				fmt.Sprintf("%s failed to reconcile the %s %s: %s", e.Member, e.Kind, e.Name, reason), next)
		case ok && !d.alive(m):
			d.add(api.SeverityNotice, EntityPending, []string{e.Member},
				fmt.Sprintf("%s is unreachable, and has not reconciled the %s %s yet", e.Member, e.Kind, e.Name),
				"no action is needed; it catches up when it is online")
		default:
			d.add(api.SeverityWarning, EntityPending, []string{e.Member},
				fmt.Sprintf("%s has not reconciled the %s %s yet", e.Member, e.Kind, e.Name),
				fmt.Sprintf("retry in a minute; if the problem persists, check the log of %s", e.Member))
		}
	}
}

func (d *diagnosis) poolFailed(pool Entity, member string) {
	d.addAbout(pool.ID, api.SeverityError, PoolFailed, []string{member},
		fmt.Sprintf("A disk has failed on %s: %s", member, pool.Reason),
		fmt.Sprintf("repair or replace the disk of the pool %s; incus replica list shows the instances that can run elsewhere", pool.Name))
}

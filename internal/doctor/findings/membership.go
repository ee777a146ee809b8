package findings

import (
	"fmt"
	"slices"
	"strings"

	"incusd/api"
)

// notParticipating reports whether By is removed, fenced or a copy. If so, it adds that as a finding.
func (d *diagnosis) notParticipating() bool {
	switch d.Exclusion {
	case api.MemberRemoved:
		d.add(api.SeverityError, Removed, []string{d.By},
			fmt.Sprintf("%s was removed from the cluster; its local database is stale", d.By),
			rejoinStep(d.By))
	case api.MemberFenced:
		d.add(api.SeverityError, Fenced, []string{d.By},
			fmt.Sprintf("%s is fenced: the cluster was recovered without it, and continues elsewhere", d.By),
			"a non-voter rejoins automatically within a minute; otherwise "+rejoinStep(d.By))
	case api.MemberCopied:
		d.add(api.SeverityError, Copied, []string{d.By},
			fmt.Sprintf("This server is a copy of %s, which runs elsewhere with the same key and database; "+
				"it does not participate in the cluster", d.By),
			"stop incusd here, move its INCUS_DIR aside, and start it; it is then a new server, and can join under a different name")
	default:
		return false
	}
	return true
}

// stranded reports whether By has no leader because it does not know the present members. If so, it adds that as a finding.
func (d *diagnosis) stranded() bool {
	by, ok := d.member(d.By)
	if !ok || by.Report == nil || by.Report.UnknownCaller == "" || d.hasQuorum() {
		return false
	}
	silent := slices.DeleteFunc(slices.Clone(d.Members), func(m Member) bool { return m.Report != nil })
	next := "to continue, " + rejoinStep(d.By)
	if len(silent) > 0 {
		next = fmt.Sprintf("if none of the members that %s knows (%s) is left in the cluster at its former address, %s. "+
			"Otherwise start one of them, which then confirms the new members", d.By, list(names(silent)), rejoinStep(d.By))
	}
	d.add(api.SeverityError, MemberStranded, []string{d.By},
		fmt.Sprintf("%s has no leader, and rejects the server at %s, which claims to be a member: that server may have joined "+
			"while %s was offline, and no member that %s knows confirms it", d.By, by.Report.UnknownCaller, d.By, d.By), next)
	return true
}

// mayHaveMissedRenewal reports whether all members that By knows could have been replaced in its absence. If By was removed too,
// or has a new address, the new members do not call it, so there is no evidence for stranded.
func (d *diagnosis) mayHaveMissedRenewal() bool {
	by, ok := d.member(d.By)
	if !ok || by.Report == nil || by.Report.Raft == nil || len(d.reported()) > 1 {
		return false
	}
	return by.Report.NeverSynced || noLeaderFor(by) > transitionTime
}

// transitions checks recoveries, removals and maintenance.
func (d *diagnosis) transitions() {
	if others := slices.DeleteFunc(slices.Clone(d.Members), func(m Member) bool { return !m.SplitBrain }); len(others) > 0 {
		d.add(api.SeverityError, SplitBrain, names(others),
			fmt.Sprintf("The cluster was recovered twice, independently (split brain): "+
				"%s %s in the other cluster, which also accepts changes", list(names(others)), verb(others, "runs", "run")),
			"choose the cluster to keep, and stop the other before they diverge further: "+
				"see docs/how-to/quorum-loss.md, \"Two members were recovered\"")
	}
	for _, m := range d.Members {
		if m.Fenced && !m.SplitBrain {
			d.add(api.SeverityError, Fenced, []string{m.Name},
				fmt.Sprintf("%s is fenced: the cluster was recovered without it", m.Name),
				d.fencedStep(m))
		}
		if m.copied() {
			d.add(api.SeverityError, Copied, []string{m.Name},
				fmt.Sprintf("A copy of %s responds at %s, and does not participate in the cluster: %s", m.Name, m.Address, m.Report.ShutOut),
				fmt.Sprintf("start the original %s; or, to use the copy as %s, "+
					"shut down the original permanently and restart incusd on the copy", m.Name, m.Name))
		} else if !m.Fenced && m.selfFenced() {
			d.add(api.SeverityError, Fenced, []string{m.Name},
				fmt.Sprintf("%s responds, but does not participate in this cluster: %s", m.Name, m.Report.ShutOut),
				"if this cluster is the one to keep: "+rejoinStep(m.Name))
		}
		if !m.Removing.IsZero() && d.Now.Sub(m.Removing) > transitionTime {
			next := fmt.Sprintf("check its progress: incus cluster show %s", m.Name)
			if !d.alive(m) {
				next += fmt.Sprintf("; that server is unreachable: if it is permanently lost, incus cluster remove --force %s", m.Name)
			}
			d.add(api.SeverityWarning, RemovalStuck, []string{m.Name},
				fmt.Sprintf("The removal of %s has been in progress %s", m.Name, d.since(m.Removing)), next)
		}
		d.maintenance(m)
	}
	d.noneInService()
}

// fencedStep returns the next step for a member that a recovery has fenced. Such a member rejoins automatically
// when it runs, unless it has changes that the cluster has lost.
func (d *diagnosis) fencedStep(m Member) string {
	if !d.alive(m) {
		return fmt.Sprintf("start it: a non-voter rejoins automatically; otherwise %s. If the server and its disks are lost: "+
			"incus cluster remove --force %s", rejoinStep(m.Name), m.Name)
	}
	return "a non-voter rejoins automatically within a minute; otherwise " + rejoinStep(m.Name)
}

// rejoinStep names the procedure by which a server rejoins with its data.
func rejoinStep(name string) string {
	return fmt.Sprintf(`rejoin it with its instances and volumes: run "incus cluster replace %s" on a member, `+
		`then "incus admin init" with that token on the server; see docs/how-to/rejoin.md`, name)
}

// awaited reports the members that a restore has dropped.
func (d *diagnosis) awaited() {
	for _, m := range d.Awaited {
		if m.NameReused {
			d.superseded(m)
			continue
		}
		severity, cause := api.SeverityNotice, m.Name+" has not returned since the restore"
		if m.Instances+m.Volumes > 0 {
			severity = api.SeverityWarning
			cause += fmt.Sprintf("; its instances (%d) and volumes (%d) are unavailable", m.Instances, m.Volumes)
		}
		if len(m.Forwards) > 0 {
			severity = api.SeverityWarning
			cause += "; these forwards have no effect until it returns, or they are created on another member: " + strings.Join(m.Forwards, ", ")
		}
		d.add(severity, NotReturned, []string{m.Name}, cause,
			fmt.Sprintf("%s. If the server and its disks are lost, run \"incus backup restore --missing\" or import its data, and then "+
				"drop the remaining records: incus cluster remove --force %s", rejoinStep(m.Name), m.Name))
	}
}

// superseded reports an awaited member whose name a current member has. The cluster forgets it with its last record.
func (d *diagnosis) superseded(m Awaited) {
	if m.Instances+m.Volumes == 0 {
		return
	}
	d.add(api.SeverityWarning, NotReturned, nil,
		fmt.Sprintf("The instances (%d) and volumes (%d) of the former %s are unavailable since the restore; "+
			"the current %[3]s is another server", m.Instances, m.Volumes, m.Name),
		`restore them with "incus backup restore --missing", or import them; or delete their records with "incus delete --forget" `+
			`and "incus storage volume delete"`)
}

// noneInService reports that no member accepts new instances. It is no finding if the only member of a cluster is evacuated, because
// an administrator has requested that.
func (d *diagnosis) noneInService() {
	alive := slices.DeleteFunc(slices.Clone(d.Members), func(m Member) bool { return !d.alive(m) || m.Witness })
	serving := func(m Member) bool { return m.Maintenance != "evacuated" }
	if len(alive) > 0 && len(d.Members) > 1 && !slices.ContainsFunc(alive, serving) {
		d.add(api.SeverityWarning, NoneInService, names(alive),
			"All reachable members are evacuated: no member accepts new instances, and database roles cannot be handed over",
			"return one to service: incus cluster restore "+alive[0].Name)
	}
}

func (d *diagnosis) maintenance(m Member) {
	lasted := d.Now.Sub(m.MaintenanceSince)
	switch {
	case m.Maintenance == "" || m.MaintenanceSince.IsZero():
	case m.Maintenance == "evacuated":
		d.longMaintenance(m, api.SeverityNotice, lasted > evacuatedTime, "evacuated",
			"if its maintenance is complete: incus cluster restore "+m.Name)
	default:
		d.longMaintenance(m, api.SeverityWarning, lasted > transitionTime, m.Maintenance,
			fmt.Sprintf("check its progress: incus cluster show %s, incus operation list", m.Name))
	}
}

func (d *diagnosis) longMaintenance(m Member, severity string, isLong bool, what, next string) {
	if isLong {
		d.add(severity, MaintenanceLong, []string{m.Name}, fmt.Sprintf("%s is %s %s", m.Name, what, d.since(m.MaintenanceSince)), next)
	}
}

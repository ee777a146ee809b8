package findings

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/buildinfo"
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
				fmt.Sprintf("The clock of %s is %s %s the other members' clocks", m.Name, formatDuration(off.Abs()), aheadOrBehind(off)), clockStep(m.Name))
		}
	}
}

// medianOffset returns how far the median of the members' clocks is ahead of By's.
func medianOffset(known []Member) time.Duration {
	offsets := make([]time.Duration, len(known))
	for i, m := range known {
		offsets[i] = m.Offset
	}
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
			fmt.Sprintf("The clock of %s is %s %s that of %s", b.Name, formatDuration(off.Abs()), aheadOrBehind(off), a.Name),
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
	return fmt.Sprintf("synchronize the clock of %s with NTP (chronyc tracking, timedatectl); token and certificate expiry depend on it, and a skew above one minute prevents joins", where)
}

func (d *diagnosis) versions() {
	byVersion := make(map[string][]string)
	oldest, newest := 0, 0
	for i, m := range d.reported() {
		version := cmp.Or(m.Report.Build, buildinfo.Unnumbered)
		byVersion[version] = append(byVersion[version], m.Name)
		if i == 0 {
			oldest = m.Report.CommandVersion
		}
		oldest = min(oldest, m.Report.CommandVersion)
		newest = max(newest, m.Report.CommandVersion)
	}
	if len(byVersion) > 1 {
		var parts, all []string
		for _, version := range slices.Sorted(maps.Keys(byVersion)) {
			parts = append(parts, fmt.Sprintf("%s on %s", version, list(byVersion[version])))
			all = append(all, byVersion[version]...)
		}
		d.add(api.SeverityNotice, VersionsDiffer, all, fmt.Sprintf("The members run different versions: %s", strings.Join(parts, "; ")),
			"upgrade all members to the newest of these versions; see docs/how-to/upgrade.md")
	}
	if oldest < newest {
		var old []string
		for _, m := range d.reported() {
			if m.Report.CommandVersion == oldest {
				old = append(old, m.Name)
			}
		}
		d.add(api.SeverityWarning, CommandVersion, old,
			fmt.Sprintf("%s %s only command version %d, and other members version %d; newer features are disabled until all support them", list(old), verb(old, "supports", "support"), oldest, newest),
			fmt.Sprintf("upgrade %s", list(old)))
	}
}

func (d *diagnosis) disks() {
	for _, m := range d.reported() {
		d.diskHangs(m, m.Report.Disk)
		d.diskSpace(m, m.Report.Disk)
	}
}

// StorageFindings returns the findings about a standalone server's disk, failed pools and unknown data. It never returns nil.
func StorageFindings(e Evidence) []api.Finding {
	d := newDiagnosis(e)
	d.disks()
	for _, pool := range e.Entities {
		if pool.Failed {
			d.poolFailed(pool.Name, e.By, pool.Reason)
		}
	}
	d.unknownData()
	for i, f := range d.findings {
		if f.Code == string(UnknownData) { // a member that has lost its database starts as a standalone server
			d.findings[i].NextStep += ". If it was a cluster member, instead " + rejoinStep("NAME")
		}
	}
	return append([]api.Finding{}, d.findings...)
}

func (d *diagnosis) diskHangs(m Member, disk api.MemberDisk) {
	if stalled := milliseconds(disk.StalledMS); stalled > hangingWrite && !disk.Full { // a write waits for space on a full disk
		d.add(api.SeverityError, DiskHangs, []string{m.Name},
			fmt.Sprintf("A write to the disk of %s has been blocked for %s", m.Name, formatDuration(stalled)),
			fmt.Sprintf("on %s, check the disk for errors and stalls (dmesg, iostat -x 1)", m.Name))
	}
}

func (d *diagnosis) diskSpace(m Member, disk api.MemberDisk) {
	if disk.TotalBytes == 0 {
		return
	}
	below := func(bytes uint64, percent float64) bool {
		return disk.FreeBytes < bytes && float64(disk.FreeBytes)*100 < percent*float64(disk.TotalBytes)
	}
	left := fmt.Sprintf("%d MiB of %d MiB are free", disk.FreeBytes>>20, disk.TotalBytes>>20)
	next := fmt.Sprintf("free space on the disk of %s's state directory (du -xh, df -i): stop the instance that fills it; then enlarge the disk, or delete unused images, or files with incus file delete on that host", m.Name)
	switch {
	case disk.Full && !below(fullBytes, fullPercent):
		d.add(api.SeverityError, DiskFull, []string{m.Name}, fmt.Sprintf("The disk of %s is out of blocks, inodes or quota: %s", m.Name, left), next)
	case below(fullBytes, fullPercent):
		d.add(api.SeverityError, DiskFull, []string{m.Name}, fmt.Sprintf("The disk of %s is full: %s", m.Name, left), next)
	case below(lowBytes, lowPercent):
		d.add(api.SeverityWarning, DiskLow, []string{m.Name}, fmt.Sprintf("The disk of %s is nearly full: %s", m.Name, left), next)
	}
}

// certificates checks each certificate once, because all members present the same certificate of the cluster.
func (d *diagnosis) certificates() {
	seen, now := make(map[string]bool), d.clusterTime()
	for _, m := range d.reported() {
		for _, c := range m.Report.Certificates {
			if !seen[c.Fingerprint] {
				seen[c.Fingerprint] = true
				d.certificate(m, c, now)
			}
		}
	}
}

// notYetValidStep returns the next step for a certificate that is not valid yet. Either this clock is behind, or the
// certificate was issued while a clock was ahead.
func (d *diagnosis) notYetValidStep(m Member, c api.MemberCertificate) string {
	who := m.Name + " renews it"
	if c.Kind == api.ClusterCertificate {
		who = "the leader renews it"
	}
	return fmt.Sprintf("run date on %s: if its clock is wrong, set it. Otherwise the certificate was issued while a clock was ahead: "+
		"%s automatically once the members' clocks agree; replace a custom certificate manually (docs/how-to/certificates.md)", d.By, who)
}

func (d *diagnosis) certificate(m Member, c api.MemberCertificate, now time.Time) {
	what, members := "The certificate of "+m.Name, []string{m.Name}
	next := fmt.Sprintf("its daemon renews it automatically unless the clocks differ; the log of %s shows why renewal failed", m.Name)
	effect := "members running an older version reject the requests that it forwards"
	if c.Kind == api.ClusterCertificate {
		what, members = "The cluster's certificate", nil
		next = "replace it: incus cluster update-certificate CERT KEY; the leader renews a generated certificate automatically, and its log shows why renewal failed"
		effect = "clients that check the validity period reject the cluster"
	}
	switch {
	case now.Before(c.NotBefore):
		d.add(api.SeverityError, CertNotYetValid, members,
			fmt.Sprintf("%s is valid only from %s: until then %s", what, formatTime(c.NotBefore), effect),
			d.notYetValidStep(m, c))
	case !now.Before(c.NotAfter):
		d.add(api.SeverityError, CertExpired, members, fmt.Sprintf("%s expired on %s: %s", what, formatTime(c.NotAfter), effect), next)
	case c.NotAfter.Sub(now) < certificateTime:
		d.add(api.SeverityWarning, CertExpires, members,
			fmt.Sprintf("%s expires on %s, in %s; then %s", what, formatTime(c.NotAfter), formatDuration(c.NotAfter.Sub(now)), effect), next)
	}
}

package metrics

import (
	"time"

	"incusd/api"
	"incusd/internal/host/network"
	"incusd/internal/raftstore"
)

// addMember adds this member's daemon, local database and host. Some gauges have the type counter, as they do in Incus.
func (m *Metrics) addMember(s *samples, view *raftstore.View) {
	report := m.cfg.Report()
	s.gauge("incus_build_info", "Always 1; the labels identify this member and its version.", 1,
		"member", report.Name, "version", report.Build)
	s.counter("incus_uptime_seconds", "The daemon uptime in seconds.", time.Since(m.begun).Seconds())
	s.counter("incus_operations_total", "The number of running operations", float64(m.cfg.Operations()))
	s.gauge("incus_instances", "Number of instances on this member, running or not.", float64(len(view.InstancesOn(m.cfg.ID()))))
	s.counter("incus_cluster_applied_index", "Index of the last Raft log entry applied on this member.", float64(view.Index()))
	if report.Raft != nil {
		s.gauge("incus_cluster_term", "Current Raft term.", float64(report.Raft.Term))
	}
	s.gauge("incus_cluster_pause_seconds", "90th percentile of the daemon's recent scheduling delay.", report.Pauses.P90MS/1000)
	if report.Disk.TotalBytes > 0 {
		s.gauge("incus_cluster_disk_size_bytes", "Size of the file system that holds the state directory.", float64(report.Disk.TotalBytes))
		s.gauge("incus_cluster_disk_free_bytes", "Free space on the file system that holds the state directory.", float64(report.Disk.FreeBytes))
	}
	s.gauge("incus_reboot_required", "1 if this member's host needs a reboot, otherwise 0.", one(report.PendingReboot != ""))
	if m.cfg.Webhooks != nil {
		s.addWebhooks(m.cfg.Webhooks())
	}
	if count, limit, err := network.ConntrackUsage(); err == nil {
		s.gauge("incus_conntrack_entries", "Number of connections that the host's kernel tracks.", count)
		s.gauge("incus_conntrack_entries_limit", "Number of tracked connections at which the host's kernel drops new ones.", limit)
	}
	for _, c := range append(report.Certificates, m.firstToEnd(view)...) {
		s.gauge("incus_certificate_expiry_timestamp_seconds",
			"Certificate expiry time; for client certificates, the earliest.", float64(c.NotAfter.Unix()), "kind", c.Kind)
	}
}

// firstToEnd returns the trusted certificate that ends first, if there is one.
func (m *Metrics) firstToEnd(view *raftstore.View) (first []api.MemberCertificate) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range view.Certificates() {
		if end, known := m.ends.Of(c.PEM); known && (first == nil || end.Before(first[0].NotAfter)) {
			first = []api.MemberCertificate{{Kind: api.CertificateClient, NotAfter: end}}
		}
	}
	return first
}

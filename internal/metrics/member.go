package metrics

import (
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
)

// addMember adds this member's daemon, replica and machine. Some gauges have the type counter, as they do in Incus.
func (m *Metrics) addMember(s *samples, view *raftstore.View) {
	report := m.cfg.Report()
	s.gauge("incus_build_info", "Always 1; the labels say which member this is and what it runs.", 1, "member", report.Name, "version", report.Build)
	s.counter("incus_uptime_seconds", "The daemon uptime in seconds.", time.Since(m.begun).Seconds())
	s.counter("incus_operations_total", "The number of running operations", float64(m.cfg.Operations()))
	s.gauge("incus_instances", "The instances on this member, whether they run or not.", float64(len(view.InstancesOn(m.cfg.ID()))))
	s.counter("incus_cluster_applied_index", "The last entry of the replicated log that is applied here.", float64(view.Index()))
	if report.Raft != nil {
		s.gauge("incus_cluster_term", "Raft's term, which grows with each election.", float64(report.Raft.Term))
	}
	s.gauge("incus_cluster_pause_seconds", "How long the daemon has waited to run lately, one time in ten.", report.Pauses.P90MS/1000)
	if report.Disk.TotalBytes > 0 {
		s.gauge("incus_cluster_disk_size_bytes", "The size of the file system with the state directory.", float64(report.Disk.TotalBytes))
		s.gauge("incus_cluster_disk_free_bytes", "What is free on the file system with the state directory.", float64(report.Disk.FreeBytes))
	}
	for _, c := range append(report.Certificates, m.firstToEnd(view)...) {
		s.gauge("incus_certificate_expiry_timestamp_seconds", "When a certificate ends; of those of clients, the first to do so.", float64(c.NotAfter.Unix()), "kind", c.Kind)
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

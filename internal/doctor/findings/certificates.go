package findings

import (
	"fmt"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/shared/textfmt"
)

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
	effect := "programs that check the validity period reject it"
	if c.Kind == api.ClusterCertificate {
		what, members = "The cluster's certificate", nil
		next = "replace it: incus cluster update-certificate CERT KEY; " +
			"the leader renews a generated certificate automatically, and its log shows why renewal failed"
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
			fmt.Sprintf("%s expires on %s, in %s; then %s",
				what, formatTime(c.NotAfter), textfmt.RoughDuration(c.NotAfter.Sub(now)), effect), next)
	}
}

// exposedKey is no error, because an error would stop rollouts, and the remedy needs a visit to every client.
func (d *diagnosis) exposedKey() {
	if len(d.KeyExposedTo) == 0 {
		return
	}
	d.add(api.SeverityWarning, KeyExposed, nil,
		fmt.Sprintf("The replacement or forced removal of %s has left the cluster key on disks outside the cluster: whoever has "+
			"them can impersonate the cluster to its clients", strings.Join(d.KeyExposedTo, ", ")),
		"run incus cluster rotate-key, and add the clients' remotes again; change the credentials of the backup repositories, "+
			"which are on those disks too (docs/explanation/security.md)")
}

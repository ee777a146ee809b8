package trust

import "time"

// Ends remembers when certificates end, by their PEM. There may be thousands of clients, which are looked at often, so
// each certificate is parsed only once. When the map reaches maxEnds it is emptied, so that certificates that are gone
// are not kept for ever.
type Ends map[string]time.Time

const maxEnds = 20000

// Of returns when a certificate ends. That is not known of a certificate that cannot be read.
func (e Ends) Of(pem string) (end time.Time, known bool) {
	end, seen := e[pem]
	if !seen {
		if cert, err := ParseCertificate(pem); err == nil {
			end = cert.NotAfter
		}
		if len(e) >= maxEnds {
			clear(e)
		}
		e[pem] = end
	}
	return end, !end.IsZero()
}

package listen

import (
	"crypto/tls"
	"os"
	"slices"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/trust"
)

// Identity has the certificates that a listener shows.
type Identity struct {
	// Network returns the certificate for clients: the cluster's, or the server's own while it is standalone.
	Network func() *tls.Certificate
	// Own returns the certificate for other members.
	Own func() *tls.Certificate
}

// forClients returns the TLS configuration for HTTP.
func (id Identity) forClients() *tls.Config {
	minVersion := uint16(tls.VersionTLS13)
	if on, _ := api.ParseBool(os.Getenv("INCUS_INSECURE_TLS")); on {
		minVersion = tls.VersionTLS12
	}
	return &tls.Config{
		MinVersion: minVersion,
		// The client's certificate is requested, but not required. Each request decides whether its caller is
		// allowed.
		ClientAuth: tls.RequestClientCert,
		NextProtos: []string{"h2", "http/1.1"},
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			if hello.ServerName == trust.MemberServerName {
				return id.Own(), nil
			}
			return id.Network(), nil
		},
	}
}

// forMembers returns base, extended by connections to the replicated store.
func (id Identity) forMembers(base *tls.Config) *tls.Config {
	toStore := raftstore.ServerTLS(id.Own)
	withMembers := base.Clone()
	withMembers.NextProtos = append(withMembers.NextProtos, raftstore.ALPN)
	withMembers.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if slices.Contains(hello.SupportedProtos, raftstore.ALPN) {
			return toStore, nil
		}
		return base, nil
	}
	return withMembers
}

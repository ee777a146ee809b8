// Package access has the cluster tests of certificates, client trust, warnings, metrics and the audit log.
package access

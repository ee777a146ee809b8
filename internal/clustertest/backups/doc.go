// Package backups has the cluster tests of backups in repositories, which run with real pools and a fake restic.
package backups

// Package recovery has the cluster tests of quorum recovery, cluster backups, and the rejoin of fenced members.
package recovery

// Package members has the cluster tests of joins, removals, addresses, database roles and witnesses.
package members

// Package instances has the cluster tests of instances, images, snapshots and copies.
package instances

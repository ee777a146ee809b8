// Package entities has the cluster tests of storage pools, volumes, networks, overlays and projects.
package entities

// Package replicas has the cluster tests of container replication, promotion and automatic failover.
package replicas

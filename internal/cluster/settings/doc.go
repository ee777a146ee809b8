// Package settings gives clients the configuration of a server as one map of keys.
//
// Some keys belong to this server and are in its local store. The others belong to the cluster and are replicated. A
// change of both kinds is made completely or not at all. The server's own keys are changed first, because only their
// change can be undone.
//
// The package does not know what a key means; the schema in package config does.
package settings

// Package conf stores the client configuration: the remotes in config.yml and their certificates.
//
// The files have the same paths and format as those of Incus, so both clients can share them. Unknown keys and comments
// in config.yml are preserved. Files are replaced atomically, and a lock serializes concurrent writers.
//
// The package does not connect to servers.
package conf

// Package config is the schema of the server's configuration: its keys, and their scopes, types and defaults. The keys
// of other objects are in package schema and beside the storage and network drivers; package keys has their common form.
//
// Validate brings values into one form: a boolean is "true" or "false", an integer has no leading zeros, and an empty
// value means that the key is not set.
//
// The package only checks values. It stores none, and uses neither network nor disk, so it cannot tell whether the
// server can listen on an address.
package config

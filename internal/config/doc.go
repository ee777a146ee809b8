// Package config is the schema of server configuration: which keys there are, whether they belong to one member or to
// the whole cluster, their types, defaults and rules.
//
// It has one table, in table.go, from which the reference page docs/reference/configuration.md is generated. Validate brings values
// into one form: a boolean is "true" or "false", an integer has no leading zeros, and an empty value means that the key
// is not set.
//
// The package only checks values. It stores none, and it uses neither network nor disk. Whether the server can listen
// on an address is found out when it tries.
package config

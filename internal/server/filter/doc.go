// Package filter parses and evaluates the filter= expressions of the protocol:
//
//	[not] FIELD OP VALUE [and|or [not] FIELD OP VALUE]...
//
// Clauses are evaluated from left to right, without precedence and without parentheses. Operators are eq, ne, gt, lt,
// ge and le. Fields have their JSON or YAML names, with dots to reach into objects and maps: config.user.foo.
//
// A string is compared with a regular expression, which ignores case and must match the whole string unless it has ^ or
// $. A value with commas is a list of alternatives instead. A list of strings matches if one of its strings does; but a
// value that is a list in JSON, such as ["a","b"], is compared with the whole list.
//
// The length of an expression and the size of its regular expressions are limited, and they take linear time, so that
// no filter can stop a server.
package filter

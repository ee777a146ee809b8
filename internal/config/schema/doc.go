// Package schema knows the configuration keys of projects, profiles and instances, the options of devices, and the
// values that each of them can have.
//
// It checks only the form of a value. Whether a pool or network is there, and whether a project allows something, is
// decided in the replicated store. A value that a change leaves as it was is not checked: a former version may have
// accepted it, and it must not stand in the way of other changes.
package schema

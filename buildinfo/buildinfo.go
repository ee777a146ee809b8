// Package buildinfo says which version of this project a program is. api.Version is another thing: that of the protocol.
package buildinfo

// version is set by the linker; see the Makefile.
var version = "0.0.0+unknown"

// Unnumbered stands for the version of a member whose build is from before there were versions.
const Unnumbered = "unnumbered"

// Version returns the version of this program, such as 1.2.0, or 1.2.0+5.g1a2b3c4 for the fifth commit after that.
func Version() string { return version }

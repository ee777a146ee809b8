// Package daemon wires one server together. It holds the configuration and the layout of the state directory, constructs
// the services, starts them in order and stops them in reverse. Their logic is in their own packages.
//
// Dialers, listeners and the clock are injected, so that tests can run many daemons in one process.
package daemon

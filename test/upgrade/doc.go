// Package upgrade takes servers and clusters of every release to the present sources, with all that is in them. Only the last
// release runs beside this build; the others are upgraded with all daemons stopped.
package upgrade

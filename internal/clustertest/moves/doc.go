// Package moves has the cluster tests of moves and evacuations.
package moves

// Package membership decides who is in the cluster: it admits joining members, tracks their liveness, assigns database
// roles, and reconciles Raft's configuration with the replicated tables.
//
// Changes that must be atomic are one command; see package state. The leader's loops reconcile the rest: each compares
// the observed with the desired state, takes one step, and repeats. So a crash at any point needs no repair: the next
// leader continues where the last one stopped.
//
// Decisions are pure functions (Plan, nextStep): they contact no other member and read no clock. The package knows
// nothing of HTTP: it calls other members through interfaces that it declares.
//
// DESIGN.md explains the rules.
package membership

// Package webhook posts this member's events to the logging targets: as JSON, or as one line in the format of a chat service.
//
// A member sends only the events that originate on it: those of the log entries that it has proposed, and those that are not in
// the log. Each event therefore has one sender, whoever leads the cluster, and delivery needs no quorum.
//
// Each target has a bounded queue in memory, and one goroutine that posts its events in order. Offering an event never blocks. An
// event is dropped when its retries are used up, the receiver refuses it, or the queue overflows; that is counted, and raises a
// warning. The queues are lost when the daemon exits.
//
// No error, log message or warning of the package contains a password, or more of a URL than its host.
package webhook

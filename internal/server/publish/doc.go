// Package publish turns applied log entries, operation updates and log records into the events of the REST API.
//
// Every member publishes the events of a log entry when it applies the entry, and gives the originating member as their
// location. Publishing never blocks. The log handler takes no lock of the store, which may log while it holds one.
//
// Package events delivers the events, and package internal/api decides which client may see them.
package publish

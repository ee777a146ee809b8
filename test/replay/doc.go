// Package replay checks that recorded Raft logs keep their effect.
//
// Members of different builds apply the same log, so a change to internal/state must not alter the result, the events or
// the snapshot of any released command. Each testdata/NAME.log is the input of one state.Store, one line per call:
//
//	entry INDEX TERM COMMANDS
//	servers CONFIGURATION
//	snapshot LINES, separated by tabs
//
// NAME.sum has the expected checksums, one line per interval: the line number in the log, the command version, and the
// checksums of the interval's results and events, of the tables, and of the retained requests.
//
// Every kind of command of a released version must be accepted in at least one log, or the test fails.
//
// The logs come from test/upgrade, test/random, some tests of clustertest, and the tests of package state. restore.log
// restores a cluster with replicas and forwards, and lets a member return. The logs NAME-tests-N*.log were recorded with
// release 0.N.0. Each joins several recordings, which begin with a snapshot: of an empty store, unless they have their own.
//
// To add a recording:
//
//  1. Run test/replay/record.sh DIRECTORY ./test/random, or with other arguments of "go test".
//  2. Copy a log from DIRECTORY to testdata. Any prefix of a log is a valid log. Keep it below 500 KiB, and free of
//     the paths of your host.
//  3. Run go test ./test/replay -update, with a build whose behaviour is known to be right.
//
// After a release, record the new commands with the released build before any command changes, and raise newestReleased.
// Logs are never edited. Only the checksums of an unreleased command version may change; -update refuses to change others.
//
// To check a refactoring against more logs than the repository can hold, run "go test ./test/replay -logs DIRECTORY" before
// the change with -update, and afterwards without.
//
// The certificates, keys and tokens in the logs belong to test clusters that no longer exist.
package replay

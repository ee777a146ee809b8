// Package lock provides locks by key, such as an instance's ID or a pool's name. They exist only in memory.
//
// Mutex is the plain kind. Table grants its locks in the order of the requests, has four modes, and can preempt a holder.
// Waiters of both block on channels, so they can time out, and do not stop the virtual clock of a test.
//
// A move takes more locks than any other operation; workload/moves/DESIGN.md gives their order.
package lock

// Package lock provides locks by key, such as an instance's ID or a pool's name. They exist only in memory.
//
// Mutex is the plain kind. Table grants its locks in the order of the requests, has four modes, and can preempt a holder.
// Waiters of both block on channels, so they can time out, and do not stop the virtual clock of a test.
//
// Work on an instance takes its locks in this order:
//
//  1. the lock of the instance's runner (package instances);
//  2. the locks of its custom volumes (Volumes), and of the file sessions on its root volume;
//  3. the locks inside the drivers of package storage, network and runtime, which no call holds when it returns.
//
// A round of replication takes the instance's round lock first, and the runner's lock only to capture a state. Work that holds
// the runner's lock must therefore preempt the round, and never just wait for it.
package lock

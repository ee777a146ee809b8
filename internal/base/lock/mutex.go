package lock

import (
	"context"
	"sync"

	"incusd/internal/base/collect"
)

// A Mutex is a set of locks by key. It keeps no memory for a key that is not in use. The zero value is ready to use.
type Mutex struct {
	mu      sync.Mutex
	entries map[string]*entry
}

// An entry is the lock of one key. It blocks on channels, because testing/synctest does not advance its clock while a
// goroutine waits for a sync.Mutex.
type entry struct {
	held     chan struct{} // has an element while the lock is held
	readLock chan struct{} // guards readers
	readers  int
	refs     int // goroutines that hold the lock or wait for it
}

// Lock blocks until it holds the key exclusively.
func (m *Mutex) Lock(key string) (unlock func()) {
	unlock, _ = m.LockContext(context.Background(), key) // fails only with its context
	return unlock
}

// LockContext is like Lock, but returns the error of ctx if that ends first.
func (m *Mutex) LockContext(ctx context.Context, key string) (unlock func(), err error) {
	e := m.ref(key)
	select {
	case e.held <- struct{}{}:
		return func() { m.unlock(key, e) }, nil
	case <-ctx.Done():
		m.unref(key, e)
		return nil, ctx.Err()
	}
}

// TryLock is like Lock, but fails instead of blocking.
func (m *Mutex) TryLock(key string) (unlock func(), ok bool) {
	e := m.ref(key)
	select {
	case e.held <- struct{}{}:
		return func() { m.unlock(key, e) }, true
	default:
		m.unref(key, e)
		return nil, false
	}
}

// RLock blocks until it holds the key together with any other readers. Lock waits for all of them.
func (m *Mutex) RLock(key string) (unlock func()) {
	e := m.ref(key)
	e.readLock <- struct{}{}
	e.readers++
	if e.readers == 1 {
		e.held <- struct{}{}
	}
	<-e.readLock
	return func() {
		e.readLock <- struct{}{}
		e.readers--
		if e.readers == 0 {
			<-e.held
		}
		<-e.readLock
		m.unref(key, e)
	}
}

func (m *Mutex) unlock(key string, e *entry) {
	<-e.held
	m.unref(key, e)
}

func (m *Mutex) ref(key string) *entry {
	m.mu.Lock()
	defer m.mu.Unlock()
	e, ok := m.entries[key]
	if !ok {
		e = &entry{held: make(chan struct{}, 1), readLock: make(chan struct{}, 1)}
		collect.Put(&m.entries, key, e)
	}
	e.refs++
	return e
}

func (m *Mutex) unref(key string, e *entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	e.refs--
	if e.refs == 0 {
		delete(m.entries, key)
	}
}

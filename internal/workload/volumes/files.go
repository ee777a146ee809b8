package volumes

import (
	"context"
	"encoding/binary"
	"io"
	"sync"

	"incusd/api"
	"incusd/internal/base/lock"
	"incusd/internal/host/runtime"
)

const filesPurpose = "file transfer"

// Files opens an SFTP session with a volume as its root directory. ctx bounds only the start. The session is closed when the
// volume is renamed, restored or deleted. Files needs no quorum, so the caller must have confirmed the client's permissions.
//
// The server is that of a stopped container. It uses the owners on the disk, which containers see through idmapped mounts.
func (s *Service) Files(ctx context.Context, id string) (_ io.ReadWriteCloser, err error) {
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	h, err := s.open(ctx, id, lock.Request{Mode: lock.Shared, Purpose: filesPurpose, Interrupt: end}, s.cfg.Store.ReadOrOffline)
	if err != nil {
		end()
		return nil, err
	}
	h.unpin()
	server, err := h.serveFiles(ctx)
	if err != nil {
		end()
		h.Close()
		return nil, err
	}
	session := &fileSession{server: server, end: end, closed: make(chan struct{}), lock: func() (func(), error) {
		return s.cfg.Locks.Wait(life, id, lock.Request{Mode: lock.Write, Purpose: filesPurpose})
	}}
	context.AfterFunc(life, func() {
		session.shutdown()
		h.Close()
		close(session.closed)
	})
	return session, nil
}

func (h *Handle) serveFiles(ctx context.Context) (io.ReadWriteCloser, error) {
	if h.Row.Type != api.VolumeFilesystem {
		return nil, api.Errorf(api.BadRequest, "The storage volume %q is a block volume and has no files", h.Row.Name)
	}
	dir, err := h.service.cfg.Storage.MountVolume(ctx, h.Pool, h.Volume)
	if err != nil {
		return nil, err
	}
	return h.service.cfg.ServeFiles(ctx, runtime.Spec{Name: "volume-" + h.Row.ID, Root: dir, Privileged: true})
}

// A fileSession holds a Write lock from each SFTP request that may modify the volume until its response. The server responds
// to every request once, in order. Read and Write may each be called by one goroutine at a time.
type fileSession struct {
	server io.ReadWriteCloser
	lock   func() (unlock func(), err error)
	end    context.CancelFunc
	closed chan struct{}

	requests, responses framer

	mu sync.Mutex
	// pending has an unlock function for each request without a response, oldest first.
	pending  []func()
	finished bool
}

func (s *fileSession) Write(b []byte) (int, error) {
	// The server cannot act on a packet before it has the type, so a lock is taken in time.
	for written := 0; written < len(b); {
		n, kind, typed := s.requests.next(b[written:])
		if typed {
			if err := s.admit(kind); err != nil {
				return written, err
			}
		}
		n, err := s.server.Write(b[written : written+n])
		written += n
		if err != nil {
			return written, err
		}
	}
	return len(b), nil
}

// admit blocks until a request of that type may run.
func (s *fileSession) admit(kind byte) (err error) {
	unlock := func() {}
	if !isReadOnly(kind) {
		if unlock, err = s.lock(); err != nil {
			return io.ErrClosedPipe
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.finished {
		unlock()
		return io.ErrClosedPipe
	}
	s.pending = append(s.pending, unlock)
	return nil
}

// isReadOnly reports whether a type of SFTP request cannot modify files.
func isReadOnly(kind byte) bool {
	const initialize, closeHandle, read, lstat, fstat, opendir, readdir, realpath, stat, readlink = 1, 4, 5, 7, 8, 11, 12, 16, 17, 19
	switch kind {
	case initialize, closeHandle, read, lstat, fstat, opendir, readdir, realpath, stat, readlink:
		return true
	}
	return false
}

func (s *fileSession) Read(b []byte) (int, error) {
	n, err := s.server.Read(b)
	for rest := b[:n]; len(rest) > 0; {
		used, _, typed := s.responses.next(rest)
		rest = rest[used:]
		if typed {
			s.complete()
		}
	}
	return n, err
}

func (s *fileSession) complete() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.pending) > 0 {
		s.pending[0]()
		s.pending = s.pending[1:]
	}
}

// Close returns when the server has exited and the volume is released.
func (s *fileSession) Close() error {
	s.end()
	<-s.closed
	return nil
}

func (s *fileSession) shutdown() {
	s.server.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, unlock := range s.pending {
		unlock()
	}
	s.pending, s.finished = nil, true
}

// A framer finds the packets in an SFTP stream. Each has a 32-bit length, and then a type as its first byte.
type framer struct {
	header    [5]byte
	have      int    // bytes of header
	remaining uint32 // bytes of the current packet after its header
}

// next consumes the n bytes of b that belong to the current packet. typed says that they include its type.
func (f *framer) next(b []byte) (n int, kind byte, typed bool) {
	if f.have < len(f.header) {
		n = copy(f.header[f.have:], b)
		f.have += n
		if f.have < len(f.header) {
			return n, 0, false
		}
		kind, typed = f.header[4], true
		f.remaining = max(binary.BigEndian.Uint32(f.header[:]), 1) - 1 // the server exits at an empty packet
	}
	body := min(uint64(f.remaining), uint64(len(b)-n))
	f.remaining -= uint32(body)
	if f.remaining == 0 {
		f.have = 0
	}
	return n + int(body), kind, typed
}

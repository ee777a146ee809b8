package storage

import (
	"cmp"
	"context"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/durable"
)

// Rounds that repeat must not make a container depend on their receiver. The last pass over a volume that is read in place
// therefore goes to a local file, the spool, which is sent after the thaw.

const (
	// longPass is the duration of a pass after which another one is worth it, to send what has changed meanwhile.
	longPass = 5 * time.Second
	// maxPasses bounds the passes before the freeze. A receiver limits them too; see requestsPerState.
	maxPasses = 4
	// spoolStep is the number of bytes after which a spool examines its disk again.
	spoolStep = 1 << 20
	// maxDirectFreeze is how long a freeze may continue once it waits for the receiver, because a spool has found no room.
	maxDirectFreeze = 4 * time.Second
)

func (s *sender) spools() bool { return s.Checkpoint && s.Freeze != nil }

// precopyAll sends the bulk of the volumes that are read in place. The changes during a slow pass would lengthen the freeze and
// fill the spool, so passes are repeated while they are long, and get shorter.
func (s *sender) precopyAll(ctx context.Context) error {
	begun := time.Now()
	if err := s.each(s.precopy)(ctx); err != nil || !s.spools() {
		return err
	}
	for took, passes := time.Since(begun), maxPasses; took > longPass && passes > 1; passes-- {
		previous, begun := took, time.Now()
		if err := s.each(s.catchUp)(ctx); err != nil {
			return err
		}
		took = time.Since(begun)
		if took > previous/4*3 {
			break
		}
	}
	return nil
}

func (s *sender) catchUp(ctx context.Context, o *outgoing) error {
	if !o.inPlace || o.Block {
		return nil
	}
	return s.patch(ctx, o, o.Volume, time.Now(), true)
}

// spoolLastPass writes the last pass to a spool. If that finds no room, it sends the pass at once, within the limit.
func (s *sender) spoolLastPass(ctx context.Context, o *outgoing, limit *freezeLimit) (err error) {
	o.spool, err = s.newSpool(o)
	if err == nil {
		err = s.writeDelta(ctx, o, o.Volume, time.Now(), true, o.spool)
	}
	if !durable.IsFull(err) {
		return err
	}
	o.dropSpool()
	limit.start(api.Errorf(api.DiskFull,
		"The latest changes of %s could neither be buffered on the disk nor sent within %v", o.Name, maxDirectFreeze).
		WithHint("free space in %s", s.spoolDir(o)))
	if err := s.patch(ctx, o, o.Volume, time.Now(), true); err != nil {
		return err
	}
	return limit.err()
}

// sendSpooled completes spoolLastPass after the thaw.
func (s *sender) sendSpooled(ctx context.Context, o *outgoing) error {
	if o.verifyPass == nil {
		return nil
	}
	if o.spool != nil {
		err := s.callWith(request{Op: opPatch, Target: o.position}, func(w io.Writer) error {
			_, err := io.Copy(w, io.NewSectionReader(o.spool.file, 0, o.spool.size))
			return err
		})
		o.dropSpool()
		if err != nil {
			return err
		}
	}
	return o.verifyPass(ctx)
}

// A spool is a file without a name. It takes at most half of the space that its disk can spare, and then fails with ENOSPC.
type spool struct {
	file *os.File
	dir  string
	size int64
}

// spoolDir returns the directory for the spool of a source. The pool's own disk is sized and trusted for the volume's data, but
// an LVM pool has no directory.
func (s *sender) spoolDir(o *outgoing) string {
	return cmp.Or(s.features(o.Pool).Root, s.cfg.Dir)
}

func (s *sender) newSpool(o *outgoing) (*spool, error) {
	dir := s.spoolDir(o)
	file, err := os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE, 0o600)
	if err != nil && !durable.IsFull(err) { // not every file system has O_TMPFILE
		dir = s.cfg.Dir
		file, err = s.host.newIndex()
	}
	if err != nil {
		return nil, err
	}
	return &spool{file: file, dir: dir}, nil
}

func (s *spool) Write(p []byte) (int, error) {
	if size := s.size + int64(len(p)); size/spoolStep > s.size/spoolStep {
		space, err := durable.SpaceOf(s.dir)
		if err != nil {
			return 0, err
		}
		if size > space.Free-space.Headroom() {
			return 0, unix.ENOSPC
		}
	}
	n, err := s.file.Write(p)
	s.size += int64(n)
	return n, err
}

func (o *outgoing) dropSpool() {
	if o.spool != nil {
		o.spool.file.Close()
		o.spool = nil
	}
}

// A freezeLimit ends a freeze that has waited for the receiver for maxDirectFreeze.
type freezeLimit struct {
	thaw  func()
	timer *time.Timer
	// exceeded gets the error of start before the early thaw.
	exceeded atomic.Pointer[api.Error]
}

// wrap returns a Freezer whose freeze the limit can end; nil for nil.
func (l *freezeLimit) wrap(freeze Freezer) Freezer {
	if freeze == nil {
		return nil
	}
	return func(ctx context.Context) (func(), error) {
		thaw, err := freeze(ctx)
		l.thaw = sync.OnceFunc(thaw)
		return l.stop, err
	}
}

// start begins the countdown, unless it is running.
func (l *freezeLimit) start(exceeded *api.Error) {
	if l.timer == nil {
		l.timer = time.AfterFunc(maxDirectFreeze, func() {
			l.exceeded.Store(exceeded)
			l.thaw()
		})
	}
}

// stop ends the freeze.
func (l *freezeLimit) stop() {
	if l.timer != nil {
		l.timer.Stop()
	}
	l.thaw()
}

// err returns an error if the freeze has ended early. What was read since then is inconsistent.
func (l *freezeLimit) err() error {
	if err := l.exceeded.Load(); err != nil {
		return err
	}
	return nil
}

package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/base/wait"
)

const (
	// writeTimeout is how long ProbePool waits for its write.
	writeTimeout = 3 * time.Second
	// cancelGrace is how long a canceled ProbePool still waits for its write, so that a healthy pool is idle when the daemon has stopped.
	cancelGrace = 200 * time.Millisecond
	// hangTimeout is how long one write may take before no container could be expected to start in the pool.
	hangTimeout = 30 * time.Second
	// diskTimeout is how long a disk may have requests in flight without completing any. It is several times the kernel's
	// timeout for one request, so that a reset of the disk or its controller is no failure.
	diskTimeout = 2 * time.Minute
	// setupRetry is the time between two attempts to create the file or volume that the probe writes to.
	setupRetry = time.Minute
)

// A Condition classifies the result of a probe.
type Condition int

const (
	// Healthy means that the write has reached the disk.
	Healthy Condition = iota
	// Full means that the pool has refused the write for lack of space.
	Full
	// Exhausted means that the pool has stopped working, because it or a layer below it has run out of space.
	Exhausted
	// Slow means that the write has not finished yet.
	Slow
	// Missing means that the pool is not mounted.
	Missing
	// Inconclusive means that the probe has failed for a reason that says nothing about the disk.
	Inconclusive
	// Failed means that the disk has failed.
	Failed
)

// Health is the result of one probe of a pool. The zero value is healthy.
type Health struct {
	Condition Condition
	// Cause is a clause about the pool, such as "is full: ...". Remedy is the next step.
	Cause, Remedy string
}

const (
	failedRemedy = "see the kernel log, and repair the disk. Then stop the pool's instances and mount it again, or run zpool clear; " +
		"the pool recovers automatically"
	exhaustedRemedy = "free or add space there. If the pool still refuses writes, stop its instances and mount it again, " +
		"or run zpool clear"
)

// diskErrors are the errors with which file systems and the block layer report a failed disk.
var diskErrors = []error{
	syscall.EIO, syscall.EROFS, syscall.ENODEV, syscall.ENXIO, syscall.ESHUTDOWN, syscall.ENOMEDIUM, syscall.ENODATA,
	syscall.ENOLINK, syscall.EREMOTEIO, syscall.EUCLEAN, syscall.EBADMSG,
}

func isDiskError(err error) bool {
	return slices.ContainsFunc(diskErrors, func(target error) bool { return errors.Is(err, target) })
}

// A prober probes one pool. It runs at most one write, which may outlast any number of calls of ProbePool.
type prober struct {
	m *Manager
	// target is guarded by Manager.probeLocks.
	target probeTarget
	// released is true from ReleasePool until MountPool. A probe would use the pool again.
	released atomic.Bool
	space    spaceCache

	mu sync.Mutex
	// write is in progress, or has a result that nobody has received. It is nil otherwise.
	write *probeWrite
	// stack is the latest known one. It is replaced, and never modified.
	stack diskStack
	// shortage names the layer that has run out of space since the last successful write, or is "". A pool that has stopped
	// for lack of space stays stopped when space is freed, and that must not look like a failed disk.
	shortage string
	// blocked is the error for operations on the pool while they would hang, and otherwise nil.
	blocked error
	// latest is the result of the last write that has finished, or that a stopped zpool holds up.
	latest Health
}

// A probeWrite is one write and its result.
type probeWrite struct {
	began time.Time
	done  chan struct{} // closed when health is set
	// progress is guarded by prober.mu.
	progress diskProgress
	health   Health
}

func (w *probeWrite) hangs() bool {
	return !wait.IsClosed(w.done) && time.Since(w.began) >= hangTimeout
}

func (m *Manager) proberOf(p Pool) *prober {
	r, ok := m.probers.Load(p.key())
	if !ok {
		r, _ = m.probers.LoadOrStore(p.key(), &prober{m: m})
	}
	return r.(*prober)
}

// ProbePool checks a pool with a small synced write, and waits for it for at most writeTimeout. A write that takes longer
// continues, and later calls wait for that one. One result is no proof: the caller must confirm Failed with another probe.
func (m *Manager) ProbePool(ctx context.Context, p Pool) Health {
	r := m.proberOf(p)
	w := r.begin(context.WithoutCancel(ctx), p)
	select {
	case <-w.done:
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.write == w {
			r.write, r.latest = nil, w.health
		}
		return w.health
	case <-time.After(writeTimeout):
		return r.judgePending(ctx, p, w)
	case <-ctx.Done():
		select {
		case <-w.done:
		case <-time.After(cancelGrace):
		}
		return Health{Condition: Slow}
	}
}

// begin returns the current write, or starts one. Nothing waits for its goroutine, because a write to a dead disk may never
// return.
func (r *prober) begin(ctx context.Context, p Pool) *probeWrite {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.write == nil {
		w := &probeWrite{began: time.Now(), done: make(chan struct{})}
		r.write = w
		go func() {
			defer close(w.done)
			w.health = r.run(ctx, p)
		}()
	}
	return r.write
}

// run writes to the pool, and classifies the result. It blocks for as long as the disk does.
func (r *prober) run(ctx context.Context, p Pool) Health {
	unlock, ok := r.m.probeLocks.TryLock(p.Name)
	if !ok {
		return Health{Inconclusive, "is being deleted or released", "wait until that has finished"}
	}
	defer unlock()
	if r.released.Load() {
		return Health{Condition: Missing}
	}
	t := &r.target
	r.findStack(ctx, p)
	if health, stopped := r.judgeDisks(ctx, p); stopped {
		return health
	}
	r.block(p, Health{})
	btrfs := readBtrfsDevices(r.m.features(p).Root)
	err := t.locate(ctx, r.m, p)
	if err == nil {
		r.findStack(ctx, p)
		err = t.write()
	}
	stack := r.currentStack()
	switch gone := stack.vanishedDisk(); {
	case err == nil:
		r.block(p, Health{}) // the write may have hung until the pool was repaired
		if damaged := stack.damagedThinPool(ctx, r.m.host.run); damaged != "" {
			return r.judgeFailure(ctx, damaged+" is read-only after a metadata error, and needs lvconvert --repair")
		}
		t.recordBtrfsErrors(btrfs)
		r.setShortage(stack.fullLoopFile())
		return Health{}
	case durable.IsFull(err):
		r.findShortage(ctx)
		return Health{Full, fmt.Sprintf("is full: %v", err), "free space in the pool or on its disk, or enlarge it"}
	case errors.Is(err, syscall.EROFS) && readBtrfsDevices(r.m.features(p).Root).isExhausted(t.recordedBtrfsErrors()):
		return Health{Exhausted, "has turned read-only, because its btrfs has no space left for metadata", exhaustedRemedy}
	case isDiskError(err):
		return r.judgeFailure(ctx, fmt.Sprintf("a test write has failed: %v", err))
	case !errors.Is(err, api.Unavailable):
		return Health{Inconclusive, fmt.Sprintf("cannot be probed: %v", err), "fix the cause; until then a failure of its disk may go unnoticed"}
	case gone != "": // systemd unmounts the file system of a device that vanishes
		return Health{Failed, fmt.Sprintf("has failed: its disk %s has vanished", gone), failedRemedy}
	}
	return Health{Condition: Missing}
}

// judgePending classifies a write that has not finished. A file system may be frozen or busy, and a thin pool may be waiting
// for space, so the duration proves nothing. Only the state of a zpool or of a disk does.
func (r *prober) judgePending(ctx context.Context, p Pool, w *probeWrite) Health {
	if health, stopped := r.judgeDisks(ctx, p); stopped {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.latest = health
		return health
	}
	r.mu.Lock()
	stalled := w.progress.stalledDisk(r.stack.disks, time.Now())
	r.mu.Unlock()
	if stalled != "" {
		cause := fmt.Sprintf("has failed: its disk %s has completed no request for %.0f minutes", stalled, diskTimeout.Minutes())
		return r.block(p, Health{Failed, cause, failedRemedy})
	}
	r.block(p, Health{})
	return Health{
		Slow, fmt.Sprintf("is slow: a test write has not finished after %s", time.Since(w.began).Round(time.Second)),
		"check the load of its disk, and whether its file system is frozen or its thin pool is full",
	}
}

// judgeDisks reports whether the driver has stopped all I/O to the pool's disks.
func (r *prober) judgeDisks(ctx context.Context, p Pool) (health Health, stopped bool) {
	d, ok := r.m.drivers[p.Driver].(diskManager)
	if !ok {
		return Health{}, false
	}
	_, symptom := d.DiskState(r.m.kernel, p)
	if symptom == "" {
		return Health{}, false
	}
	return r.block(p, r.judgeFailure(ctx, symptom)), true
}

// judgeFailure classifies a symptom that both a failed disk and a full layer below the pool can cause.
func (r *prober) judgeFailure(ctx context.Context, symptom string) Health {
	stack := r.currentStack()
	if shortage := r.findShortage(ctx); shortage != "" && stack.vanishedDisk() == "" && !stack.hasBrokenLoopFile() {
		return Health{Exhausted, fmt.Sprintf("has stopped, because %s has run out of space: %s", shortage, symptom), exhaustedRemedy}
	}
	return Health{Failed, "has failed: " + symptom, failedRemedy}
}

// findShortage updates and returns r.shortage.
func (r *prober) findShortage(ctx context.Context) string {
	stack := r.currentStack()
	found := stack.fullLoopFile()
	if found == "" {
		found = stack.fullThinPool(ctx, r.m.host.run)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if found != "" {
		r.shortage = found
	}
	return r.shortage
}

func (r *prober) setShortage(layer string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.shortage = layer
}

func (r *prober) currentStack() diskStack {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.stack
}

// findStack updates r.stack if the pool has moved to another device. The last known stack of a missing pool stays.
func (r *prober) findStack(ctx context.Context, p Pool) {
	stack, changed := r.target.stack(ctx, r.m, p)
	if !changed {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stack = stack
}

// block makes operations on the pool fail with the cause of health, because they would hang and could not be canceled. The zero
// Health ends that. A pool that returns errors is not blocked, since its data may still be readable.
func (r *prober) block(p Pool, health Health) Health {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.blocked = nil
	if health.Condition != Healthy {
		r.blocked = health.Err(p.Name)
	}
	return health
}

// checkResponsive fails with api.Unavailable if the last probe has shown that I/O on the pool hangs.
func (m *Manager) checkResponsive(p Pool) error {
	r := m.proberOf(p)
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.blocked
}

// checkWritable fails with api.Unavailable if the last write of a probe has shown a failed disk.
func (m *Manager) checkWritable(p Pool) error {
	r := m.proberOf(p)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.latest.Condition != Failed {
		return nil
	}
	return r.latest.Err(p.Name)
}

// checkProbed fails with api.DiskFull if a pool has stopped for lack of space, or is on a full thin pool; the pool's own free
// space need not show either. It fails with api.Timeout if the probe's write has been hanging for hangTimeout.
func (m *Manager) checkProbed(ctx context.Context, p Pool) error {
	r := m.proberOf(p)
	r.mu.Lock()
	latest, write := r.latest, r.write
	r.mu.Unlock()
	if latest.Condition == Exhausted {
		return api.Errorf(api.DiskFull, "storage pool %q %s", p.Name, latest.Cause)
	}
	if write != nil && write.hangs() {
		return api.Errorf(api.Timeout, "storage pool %q has not finished a test write for %s", p.Name, hangTimeout)
	}
	if full := r.currentStack().fullThinPool(ctx, m.host.run); full != "" {
		return api.Errorf(api.DiskFull, "storage pool %q is on %s, which is full", p.Name, full)
	}
	return nil
}

// Err returns the cause and the remedy as an api.Unavailable about the pool of that name.
func (h Health) Err(pool string) error {
	return api.Errorf(api.Unavailable, "The storage pool %q %s", pool, h.Cause).WithHint("%s", h.Remedy)
}

// pauseProbes keeps probes from using the pool until resume is called. It waits for a write in progress until ctx ends.
func (m *Manager) pauseProbes(ctx context.Context, p Pool) (resume func(), err error) {
	if err := m.checkResponsive(p); err != nil {
		return nil, err
	}
	resume, ok := m.probeLocks.TryLock(p.Name) // LockContext may fail for a free lock once ctx has ended
	if !ok {
		resume, err = m.probeLocks.LockContext(ctx, p.Name)
	}
	if err != nil {
		return nil, api.Errorf(api.Timeout, "The storage pool %q does not respond: a test write has not finished", p.Name).
			WithHint("check its disk, and whether its file system is frozen; then try again")
	}
	m.proberOf(p).target.reset()
	return resume, nil
}

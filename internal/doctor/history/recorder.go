package history

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"incusd/internal/base/durable"
	"incusd/internal/base/lock"
	"incusd/internal/base/wait"
	"incusd/internal/host/hardware"
)

const (
	// Interval is the time between two rounds, each of which samples all subjects.
	Interval = time.Minute
	// roundsPerWrite trades the samples that a crash loses against the wear of the disk.
	roundsPerWrite = 5
	roundsPerSweep = 60
	// maxPending bounds the samples of a subject that stay in memory while they cannot be written.
	maxPending = 60
	// minFreeInodes are left to the database.
	minFreeInodes = 1000
	// extension changes with the layout of the files.
	extension = ".v1"
)

// Config has what a Recorder needs.
type Config struct {
	// Dir is created in an existing directory.
	Dir string
	// Measure returns the counters of the subjects that run here, by ID.
	Measure func() map[string]hardware.Counters
	// IsGone reports whether a subject has been deleted. It may be wrong for a while, as on a member that is catching up.
	IsGone func(id string) bool
	Now    func() time.Time
	Log    *slog.Logger
}

type sample struct {
	time time.Time
	Point
}

// A Recorder samples and stores the usage of all subjects on this member.
type Recorder struct {
	cfg Config

	// busy locks pending and the files. Readers can give up on a hung disk.
	busy    lock.Mutex
	pending map[string][]sample

	// The remaining fields belong to the caller of Round.
	rounds     int
	previous   map[string]*hardware.Counters
	previousAt time.Time       // monotonic
	gone       map[string]bool // at the last sweep
	failing    bool
}

// New returns a Recorder. It does not access the disk.
func New(cfg Config) *Recorder {
	return &Recorder{cfg: cfg, pending: map[string][]sample{}}
}

func (r *Recorder) path(id string) string {
	return filepath.Join(r.cfg.Dir, url.PathEscape(id)+extension)
}

// Run records until ctx ends, and then writes the pending samples.
func (r *Recorder) Run(ctx context.Context) {
	defer r.flush()
	for {
		r.Round()
		// Rounds run in the middle of a minute, so that jitter never leaves a step without its sample.
		now := r.cfg.Now()
		next := now.Add(time.Second).Round(Interval).Add(Interval / 2)
		if !wait.Sleep(ctx, next.Sub(now)) {
			return
		}
	}
}

// Round does the work of one Interval. It must not be called concurrently, or during Run.
func (r *Recorder) Round() {
	r.sample()
	r.rounds++
	if r.rounds%roundsPerWrite == 0 {
		r.flush()
	}
	if r.rounds%roundsPerSweep == 0 {
		if err := r.sweep(); err != nil {
			r.cfg.Log.Warn("cannot delete the usage history of deleted instances; retrying", "err", err)
		}
	}
}

func (r *Recorder) sample() {
	now, monotonic := r.cfg.Now(), time.Now()
	measured := r.cfg.Measure()
	current := make(map[string]*hardware.Counters, len(measured))
	defer r.busy.Lock("")()
	for id, counters := range measured {
		current[id] = &counters
		samples := append(r.pending[id], sample{now, pointBetween(r.previous[id], counters, monotonic.Sub(r.previousAt))})
		r.pending[id] = samples[max(0, len(samples)-maxPending):]
	}
	r.previous, r.previousAt = current, monotonic
}

func (r *Recorder) flush() {
	err := r.writePending()
	if err != nil && !r.failing {
		r.cfg.Log.Warn("cannot write the usage history; keeping its last hour in memory", "err", err)
	}
	r.failing = err != nil
}

func (r *Recorder) writePending() (failure error) {
	defer r.busy.Lock("")()
	maps.DeleteFunc(r.pending, func(id string, _ []sample) bool { return r.cfg.IsGone(id) })
	if err := r.prepareDir(); err != nil {
		return err
	}
	for id, samples := range r.pending {
		if err := writeFile(r.path(id), samples); err != nil {
			failure = err
			continue
		}
		delete(r.pending, id)
	}
	return failure
}

// prepareDir fails on a disk that is nearly full, whose last blocks the database needs.
func (r *Recorder) prepareDir() error {
	space, err := durable.SpaceOf(filepath.Dir(r.cfg.Dir))
	if err != nil {
		return err
	}
	if space.Free < space.Headroom() || space.FreeInodes < minFreeInodes {
		return errors.New("the disk of the state directory is nearly full")
	}
	return os.MkdirAll(r.cfg.Dir, 0o700)
}

// sweep deletes the files of the subjects that were gone at the previous sweep too.
func (r *Recorder) sweep() error {
	entries, err := os.ReadDir(r.cfg.Dir)
	if err != nil {
		return durable.IgnoreMissing(err)
	}
	gone := map[string]bool{}
	for _, entry := range entries {
		name, isHistory := strings.CutSuffix(entry.Name(), extension)
		id, invalid := url.PathUnescape(name)
		if !isHistory || invalid != nil || !r.cfg.IsGone(id) {
			continue
		}
		gone[id] = true
		if r.gone[id] {
			err = errors.Join(err, os.Remove(r.path(id)))
		}
	}
	r.gone = gone
	return err
}

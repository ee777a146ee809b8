package backups

import (
	"maps"
	"sync"
	"time"

	"incusd/internal/base/collect"
)

// rereadInterval is the time after which a backup reads all files again. It bounds the harm of a change that has left no trace in
// a file's status, as after a step of the clock.
const rereadInterval = 7 * 24 * time.Hour

// parents chooses the backup from which restic takes the content of unchanged files without reading them.
//
// It trusts only the backups that this process has taken. Those of release 0.4.0 may have outdated content, and a power cut may
// have kept a file's new data without its new change time. The zero value is ready for use.
type parents struct {
	mu     sync.Mutex
	latest map[parentKey]parent
}

type parentKey struct{ subject, repository string }

// A parent is the latest of a series of backups, the first of which has read all files.
type parent struct {
	parentKey
	// snapshot is "" before the first backup.
	snapshot string
	history  string
	begun    time.Time
}

// choose returns the series that a backup continues, or a new one. history is that of the backup's source.
func (p *parents) choose(subject, repository, history string, now time.Time) parent {
	p.mu.Lock()
	defer p.mu.Unlock()
	now = now.Round(0) // the monotonic clock would hide a step
	maps.DeleteFunc(p.latest, func(_ parentKey, old parent) bool {
		return now.Before(old.begun) || now.Sub(old.begun) >= rereadInterval
	})
	key := parentKey{subject, repository}
	if latest, ok := p.latest[key]; ok && latest.history == history {
		return latest
	}
	return parent{parentKey: key, history: history, begun: now}
}

// advance records a complete backup of a series.
func (p *parents) advance(series parent, snapshot string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	series.snapshot = snapshot
	collect.Put(&p.latest, series.parentKey, series)
}

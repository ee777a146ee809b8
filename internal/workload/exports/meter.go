package exports

import (
	"fmt"
	"time"

	"incusd/internal/shared/textfmt"
)

// progressInterval is the least time between two progress reports.
const progressInterval = 500 * time.Millisecond

// The keys of an operation's metadata for the progress.
const (
	progressImport = "import_progress"
	progressCreate = "create_backup_progress"
)

// A meter reports the bytes of a transfer, once it has been started.
type meter struct {
	bytes        int64
	begun, shown time.Time
	progress     func(string)
}

func (m *meter) start(progress func(string)) {
	*m = meter{progress: progress, begun: time.Now(), shown: time.Now()}
}

func (m *meter) add(n int) {
	m.bytes += int64(n)
	if m.progress != nil && time.Since(m.shown) > progressInterval {
		m.shown = time.Now()
		m.progress(fmt.Sprintf("%s (%s/s)",
			textfmt.DecimalSize(m.bytes), textfmt.DecimalSize(float64(m.bytes)/m.shown.Sub(m.begun).Seconds())))
	}
}

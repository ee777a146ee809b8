package compare

import (
	"context"

	"golang.org/x/sys/unix"
)

// A Recording is the listing of a source at one moment, with the findings that a comparison is expected to need. The source may
// change afterwards, so its writers need not wait for the other end.
type Recording struct{ entries []*entry }

// Record lists a source, and inspects the entries that have changed since they became known.
//
// If the copy of any other entry has changed, Run inspects that entry in the source, and excuses it if that has changed too. The
// copy of a directory changes with every file in it, so Record inspects all directories.
func Record(ctx context.Context, source Tree, known *Known) (*Recording, error) {
	walker, inspector := newWalker(source), newInspector(source, func(int) error { return nil })
	defer walker.close()
	defer inspector.opener.close()
	var recording Recording
	var tasks []task
	for ctx.Err() == nil {
		e, err := walker.next()
		if err != nil {
			return nil, err
		}
		if e == nil {
			break
		}
		recording.entries = append(recording.entries, e)
		if e.FirstName == 0 && (e.is(unix.S_IFDIR) || !known.hasSource(e)) {
			tasks = append(tasks, task{e, whole(e.Size)})
		}
	}
	findings, err := inspector.inspect(ctx, tasks)
	if err != nil {
		return nil, err
	}
	for n, t := range tasks {
		t.entry.recorded = &findings[n]
	}
	return &recording, nil
}

package compare

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// A runner is the source's end of a comparison.
type runner struct {
	Options
	conn      Conn
	source    Tree
	walker    *walker
	inspector *inspector
	baseline  opener
	result    Result
	// equal has the entries that may become known, and latest the latest change time of all entries that is not in the future.
	equal  []equalEntry
	latest time.Time

	// queue has the entries of the source that are listed and not compared yet.
	queue []*entry
	// directories has the directories that both ends have and that are being compared, by depth. Any deeper entry is in a
	// directory that only one end has.
	directories []*entry
}

// A pair is an entry that both ends have, with the same status.
type pair struct {
	source, copy *entry
	// position is that of the copy in its listing.
	position int
	parts    []span
}

// Run is the source's end of a comparison with the copy for which the other end calls Serve. A difference is no error, but a
// source that cannot be read is.
func Run(ctx context.Context, conn Conn, source Tree, options Options) (Result, error) {
	prepare := settle
	if !options.Live {
		prepare = func(int) error { return nil }
	}
	r := &runner{
		Options: options, conn: conn, source: source,
		walker: newWalker(source), inspector: newInspector(source, prepare), baseline: opener{top: source.Baseline},
	}
	if options.Live && options.AsOf.IsZero() {
		r.AsOf = Now()
	}
	if options.Recording != nil {
		r.queue = options.Recording.entries
	}
	defer r.walker.close()
	defer r.inspector.opener.close()
	defer r.baseline.close()
	for more := true; more && len(r.result.Differences) < MaxDifferences; {
		var err error
		if more, err = r.compareBatch(ctx); err != nil {
			return Result{}, err
		}
	}
	r.Known.add(r.equal, cmp.Or(r.AsOf, r.latest))
	return r.result, conn.Send(request{Op: opEnd})
}

// differ records a difference, unless a change of the entry or of one of the causes explains it.
func (r *runner) differ(e *entry, kind string, causes ...*entry) {
	switch {
	case r.Live:
	case slices.ContainsFunc(append(causes, e), r.hasChanged):
		r.result.Excused = true
	case len(r.result.Differences) < MaxDifferences:
		r.result.Differences = append(r.result.Differences, Difference{e.path(), kind})
	}
}

// hasChanged reports whether an entry of the source has changed since ChangesFrom. A time in the future is from a wrong clock.
func (r *runner) hasChanged(e *entry) bool {
	if e == nil || r.ChangesFrom.IsZero() {
		return false
	}
	return !e.changed.Before(r.ChangesFrom) && e.changed.Before(Now().Add(time.Second))
}

// compareBatch compares the next listing of the copy, and reports whether another may follow.
func (r *runner) compareBatch(ctx context.Context) (more bool, err error) {
	if err := r.conn.Send(request{Op: opList}); err != nil {
		return false, err
	}
	if err := r.fillQueue(); err != nil { // while the other end lists the copy
		return false, err
	}
	var answer response
	if err := r.conn.Receive(&answer); err != nil {
		return false, err
	}
	if answer.Failure != "" {
		r.differ(&entry{}, fmt.Sprintf("cannot be read (%.200q)", answer.Failure))
		return false, nil
	}
	copies, err := decodeListing(answer.Listing)
	if err != nil {
		return false, err
	}
	var pairs []pair
	for position, copy := range copies {
		source, err := r.match(copy)
		if err != nil {
			return false, err
		}
		if source != nil && r.needsInspection(source, copy) {
			pairs = append(pairs, pair{source, copy, position, whole(source.Size)})
		}
	}
	if err := r.inspect(ctx, pairs); err != nil || len(copies) == batchSize {
		return true, err
	}
	_, err = r.skipMissing(nil)
	return false, err
}

func (r *runner) fillQueue() error {
	for r.Recording == nil && len(r.queue) < batchSize {
		e, err := r.walker.next()
		if e == nil {
			return err
		}
		r.queue = append(r.queue, e)
		if e.changed.After(r.latest) && !e.changed.After(Now()) {
			r.latest = e.changed
		}
	}
	return nil
}

// skipMissing passes the entries of the source that come before one of the copy, or all if that is nil. It returns the next
// entry, which stays in the queue, or nil if there is none.
func (r *runner) skipMissing(copy *entry) (*entry, error) {
	for ; ; r.queue = r.queue[1:] {
		if len(r.queue) == 0 {
			if err := r.fillQueue(); err != nil || len(r.queue) == 0 {
				return nil, err
			}
		}
		source := r.queue[0]
		if int(source.Depth) > len(r.directories) {
			continue
		}
		if copy != nil && (source.Depth < copy.Depth || source.Depth == copy.Depth && source.name >= copy.name) {
			return source, nil
		}
		r.directories = r.directories[:source.Depth]
		if !source.Placeholder {
			r.differ(source, "is missing", source.parent)
		}
	}
}

// match returns the entry of the source that has the path and the status of one of the copy, or nil.
func (r *runner) match(copy *entry) (*entry, error) {
	if int64(copy.Depth) > int64(len(r.directories)) {
		return nil, nil
	}
	source, err := r.skipMissing(copy)
	if err != nil {
		return nil, err
	}
	r.directories = r.directories[:copy.Depth]
	if source == nil || source.Depth != copy.Depth || source.name != copy.name {
		if copy.Depth == 0 {
			return nil, ErrProtocol
		}
		if !copy.Placeholder {
			parent := r.directories[copy.Depth-1]
			r.differ(&entry{name: copy.name, parent: parent}, "is not in the source", parent)
		}
		return nil, nil
	}
	r.queue = r.queue[1:]
	if source.is(unix.S_IFDIR) && copy.is(unix.S_IFDIR) {
		r.directories = append(r.directories, source)
		if source.Placeholder { // it has no metadata of its own
			return nil, nil
		}
	}
	if kind := r.compareStatus(source, copy); kind != "" {
		r.differ(source, kind)
		return nil, nil
	}
	return source, nil
}

// compareStatus returns the kind of the difference between two entries of one path, or "".
func (r *runner) compareStatus(source, copy *entry) string {
	want := source.status
	if r.NoDevices && (want.is(unix.S_IFCHR) || want.is(unix.S_IFBLK)) {
		want.Mode, want.Device = want.Mode&^unix.S_IFMT|unix.S_IFCHR, 0
	}
	switch {
	case r.source.Image && copy.Size >= want.Size:
		return ""
	case !copy.is(want.Mode & unix.S_IFMT):
		return "has another type"
	case copy.Size != want.Size:
		return fmt.Sprintf("has %d bytes instead of %d", copy.Size, want.Size)
	case copy.UID != want.UID || copy.GID != want.GID:
		return "has another owner"
	case copy.Mode != want.Mode && !want.is(unix.S_IFLNK):
		return "has another mode"
	case copy.Device != want.Device:
		return "has another device number"
	case copy.FirstName != want.FirstName:
		return "has other hard links"
	case r.UnstoredTimes && want.JustWritten && copy.Modified.isBefore(want.Modified):
		return ""
	case r.isTimed(source) && !isSameTime(want.Modified, copy.Modified):
		return "has another modification time"
	}
	return ""
}

func (r *runner) isTimed(e *entry) bool {
	if e.is(unix.S_IFDIR) {
		return false
	}
	return r.TimedDirectory == "" || len(r.directories) > 1 && r.directories[1].name == r.TimedDirectory
}

// isSameTime accepts a time that the file system of the copy has rounded to seconds, or limited to its range.
func isSameTime(source, copy timestamp) bool {
	switch {
	case copy.Nanoseconds != 0:
		return copy == source
	case copy.Seconds >= math.MaxInt32:
		return source.Seconds >= copy.Seconds
	case copy.Seconds <= math.MinInt32:
		return source.Seconds <= copy.Seconds
	}
	return source.Seconds == copy.Seconds
}

func (r *runner) needsInspection(source, copy *entry) bool {
	return source.FirstName == 0 && !r.Known.has(source, copy)
}

// inspect compares what a listing does not show.
func (r *runner) inspect(ctx context.Context, pairs []pair) error {
	var rest []pair
	for _, p := range pairs {
		switch {
		case r.Streamed && p.source.Size >= streamedFile && p.source.Stamp == p.copy.Stamp && !r.source.Image:
			p.parts = nil
		case r.source.Baseline != "" && p.source.Size >= largeFile:
			if err := r.compareChangedParts(ctx, p); err != nil {
				return err
			}
			continue
		}
		rest = append(rest, p)
	}
	return r.compareFindings(ctx, rest)
}

// compareChangedParts reads only the parts of a file that have changed on either end since the baseline.
func (r *runner) compareChangedParts(ctx context.Context, p pair) error {
	if err := r.conn.Send(request{Op: opParts, Items: []item{{Position: p.position}}}); err != nil {
		return err
	}
	own := changedParts(&r.inspector.opener, &r.baseline, p.source)
	var answer response
	if err := r.conn.Receive(&answer); err != nil {
		return err
	}
	p.parts = union(p.source.Size, append(own, answer.Parts...))
	return r.compareFindings(ctx, []pair{p})
}

func (r *runner) compareFindings(ctx context.Context, pairs []pair) error {
	if len(pairs) == 0 {
		return ctx.Err()
	}
	req := request{Op: opInspect}
	var tasks []task
	for _, p := range pairs {
		req.Items = append(req.Items, item{p.position, p.parts})
		if p.source.recorded == nil {
			tasks = append(tasks, task{p.source, p.parts})
		}
		for _, part := range p.parts {
			r.result.Read += part.To - part.From
		}
	}
	if err := r.conn.Send(req); err != nil {
		return err
	}
	findings, err := r.inspector.inspect(ctx, tasks)
	if err != nil {
		return err
	}
	var answer response
	if err := r.conn.Receive(&answer); err != nil {
		return err
	}
	if len(answer.Findings) != len(pairs) {
		return ErrProtocol
	}
	for n, p := range pairs {
		source := p.source.recorded
		if source == nil {
			source, findings = &findings[0], findings[1:]
		}
		switch copy := answer.Findings[n]; {
		case source.changed:
			p.source.changed = Now()
			r.differ(p.source, "was changed in the source")
		case source.err != nil:
			return &os.PathError{Op: "read", Path: fmt.Sprintf("%.200q", p.source.path()), Err: source.err}
		case copy.Failure != "":
			r.differ(p.source, fmt.Sprintf("cannot be read (%.80q)", copy.Failure))
		case copy.Content != source.Content:
			r.differ(p.source, "has other content")
		case copy.Attributes != source.Attributes:
			r.differ(p.source, "has other extended attributes")
		case !r.Unstable && p.source.Settled && (p.copy.Settled || r.Known.AnyCopy):
			r.equal = append(r.equal, equalEntry{p.source.key, stampPair{p.source.Stamp, p.copy.Stamp}, timestampOf(p.source.changed)})
		}
	}
	return nil
}

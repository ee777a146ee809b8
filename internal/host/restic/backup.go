package restic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/shared/bounded"
)

// errParent ends an attempt whose parent is gone or damaged.
var errParent = errors.New("unusable parent snapshot")

var parentProblem = regexp.MustCompile(`failed to load snapshot|not found in the repository index|repository could be damaged`)

// Backup creates a snapshot. It fails with api.SourceUnreadable if any file cannot be read, and with api.NotPermitted if it has
// Trees and lacks root. A Read of the Stream may outlast a failed call.
func (c *Client) Backup(ctx context.Context, r Repository, b Backup) (Snapshot, error) {
	if err := b.Validate(); err != nil {
		return Snapshot{}, err
	}
	save := c.saveTrees
	if b.Stream != nil {
		save = c.saveStream
	}
	id, err := save(ctx, r, b)
	if err != nil {
		return Snapshot{}, err
	}
	// Reading it back gives the time, and proves that Snapshots will list it.
	saved, err := c.snapshots(ctx, r, id)
	if err != nil {
		return Snapshot{}, err
	}
	if len(saved) != 1 || saved[0].Incomplete {
		return Snapshot{}, unreadable(r, "the files have changed during the backup")
	}
	return saved[0], nil
}

// Validate refuses the names and tags that restic would misunderstand.
func (b Backup) Validate() error {
	names := b.names()
	for i, name := range names {
		overlaps := slices.ContainsFunc(names[:i], func(other string) bool { return strings.HasPrefix(name+"/", other+"/") })
		if name == "." || !fs.ValidPath(name) || overlaps {
			return api.Errorf(api.BadRequest, "Invalid path %q in a backup", name)
		}
	}
	switch {
	case b.Host == "" || b.Parent != "" && !isID(b.Parent):
		return api.Errorf(api.BadRequest, "A backup needs a host, and a full ID as its parent")
	case len(names) == 0 || b.Stream != nil && (len(names) > 1 || strings.Contains(b.StreamName, "/")):
		return api.Errorf(api.BadRequest, "A backup needs either files and trees, or one stream with a plain name")
	}
	return checkTags(b.Tags)
}

// names returns the sorted paths at which the backup's parts appear.
func (b Backup) names() []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(b.Files)), maps.Keys(b.Trees))
	if b.Stream != nil {
		names = append(names, b.StreamName)
	}
	slices.Sort(names)
	return names
}

func checkTags(tags []string) error {
	for _, tag := range tags {
		isReserved := strings.HasPrefix(tag, filesTag) || strings.HasPrefix(tag, symlinksTag)
		if tag == "" || strings.Contains(tag, ",") || strings.TrimSpace(tag) != tag || !isPlain(tag) || isReserved {
			return api.Errorf(api.BadRequest, "Invalid tag %.200q of a backup", tag).
				WithHint("use no commas or control characters, and no white space at its ends")
		}
	}
	return nil
}

func unreadable(r Repository, cause string) error {
	return api.Errorf(api.SourceUnreadable, "The backup would be incomplete: %s", clean(r, cause)).
		WithHint("repair or delete that file; restic cannot read paths of more than 4,000 bytes")
}

func (c *Client) saveTrees(ctx context.Context, r Repository, b Backup) (id string, err error) {
	source := inventory{files: int64(len(b.Files))}
	for name, dir := range b.Trees {
		err := walk(ctx, dir, sourceDir+"/"+name, func(_ int, entry fs.DirEntry) error {
			switch entry.Type() {
			case 0:
				source.files++
			case fs.ModeSymlink:
				source.symlinks++
			}
			return nil
		})
		if err != nil {
			return "", cmp.Or(ctx.Err(), unreadable(r, strings.Replace(err.Error(), dir, name, 1)))
		}
	}
	targets := append([]string{"--"}, b.names()...)
	if b.Parent != "" {
		id, err = c.save(ctx, r, b, source, command{source: &b, args: append([]string{"--parent=" + b.Parent}, targets...)})
		if !errors.Is(err, errParent) {
			return id, err
		}
		b.Parent = ""
	}
	return c.save(ctx, r, b, source, command{source: &b, args: append([]string{"--force"}, targets...)})
}

// saveStream passes the stream through a command that succeeds only after a confirmation. restic would take the end of its
// standard input for the end of the data, even after a read error or a crash of the daemon.
func (c *Client) saveStream(ctx context.Context, r Repository, b Backup) (string, error) {
	data, dataWriter, err := os.Pipe()
	if err != nil {
		return "", api.AsError(err)
	}
	defer data.Close()
	defer dataWriter.Close()
	defer context.AfterFunc(ctx, func() { dataWriter.Close() })() // restic does not exit while it waits for data
	confirmation, confirm, err := os.Pipe()
	if err != nil {
		return "", api.AsError(err)
	}
	defer confirmation.Close()

	readErr := make(chan error, 1)
	go func() {
		defer confirm.Close()
		defer dataWriter.Close()
		if _, err := io.Copy(struct{ io.Writer }{dataWriter}, struct{ io.Reader }{b.Stream}); err != nil {
			readErr <- err
			return
		}
		_, _ = confirm.WriteString("\n") // without it, restic fails
	}()
	b.Parent = "" // a stream is always read in full
	id, err := c.save(ctx, r, b, inventory{files: 1}, command{descriptors: []*os.File{data, confirmation}, args: []string{
		"--force", "--stdin-filename=" + b.StreamName, "--stdin-from-command", "--", "sh", "-c", "cat <&4 && read -r line <&5",
	}})
	select {
	case err := <-readErr:
		return "", cmp.Or(ctx.Err(), fmt.Errorf("read %s: %w", b.StreamName, err))
	default:
		return id, err
	}
}

// save completes and runs a backup command. It stops restic at the first error, which usually prevents the snapshot.
func (c *Client) save(ctx context.Context, r Repository, b Backup, source inventory, cmd command) (id string, err error) {
	tags := strings.Join(append(slices.Clone(b.Tags), fmt.Sprint(filesTag, source.files), fmt.Sprint(symlinksTag, source.symlinks)), ",")
	cmd.kind = upload
	cmd.args = append([]string{"backup", "--json", "--host=" + b.Host, "--tag=" + tags}, cmd.args...)
	cmd.onLine = func(line []byte) error {
		var status struct {
			Done      int64  `json:"bytes_done"`
			Total     int64  `json:"total_bytes"`
			Processed int64  `json:"total_bytes_processed"`
			ID        string `json:"snapshot_id"`
		}
		if bounded.Unmarshal(line, &status, bounded.Small) == nil {
			id = cmp.Or(status.ID, id)
			b.Progress.report(max(status.Done, status.Processed), max(status.Total, status.Processed))
		}
		return nil
	}
	cmd.onWarning = func(message string) error {
		cause, isFileError := strings.CutPrefix(message, fileError)
		switch {
		case b.Parent != "" && parentProblem.MatchString(message):
			return errParent
		case isFileError && isFull.MatchString(cause):
			return classify(r, cause)
		case isFileError, strings.HasPrefix(message, "can not obtain extended attribute"):
			return unreadable(r, cause)
		}
		return nil
	}
	if err := c.runLocked(ctx, r, cmd); err != nil {
		return "", err
	}
	if !isID(id) {
		return "", unexpectedOutput("no snapshot ID")
	}
	return id, nil
}

package restic

import (
	"cmp"
	"context"
	"io"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/shared/bounded"
)

// maxChildren is the largest number of entries that List returns.
const maxChildren = 250_000

// Snapshots returns the snapshots that match a filter, oldest first. If some snapshot's file is damaged, it returns the others
// together with ErrDamaged.
func (c *Client) Snapshots(ctx context.Context, r Repository, f Filter) ([]Snapshot, error) {
	if err := checkTags(f.Tags); err != nil {
		return nil, err
	}
	args := collect.Map(f.Hosts, func(host string) string { return "--host=" + host })
	if len(f.Tags) > 0 {
		args = append(args, "--tag="+strings.Join(f.Tags, ","))
	}
	found, err := c.snapshots(ctx, r, args...)
	return slices.DeleteFunc(found, func(s Snapshot) bool { return s.Incomplete && !f.WithIncomplete }), err
}

// A storedSnapshot is a snapshot as restic prints it.
type storedSnapshot struct {
	ID, Hostname, Original string
	Time                   time.Time
	Tags                   []string
	Summary                struct {
		// Start is zero if a restic before 0.17 has copied, tagged or repaired the snapshot, which drops the summary.
		Start time.Time `json:"backup_start"`
		// These count the files of the backup. "restic rewrite" keeps them, while it recomputes total_files_processed.
		New        int64 `json:"files_new"`
		Changed    int64 `json:"files_changed"`
		Unmodified int64 `json:"files_unmodified"`

		NewDirs        int64 `json:"dirs_new"`
		ChangedDirs    int64 `json:"dirs_changed"`
		UnmodifiedDirs int64 `json:"dirs_unmodified"`

		Bytes int64 `json:"total_bytes_processed"`
		Added int64 `json:"data_added_packed"`
	}
}

func (c *Client) snapshots(ctx context.Context, r Repository, args ...string) ([]Snapshot, error) {
	var stored []storedSnapshot
	var skipped error
	cmd := command{kind: lookup, args: append([]string{"snapshots", "--json", "--no-lock"}, args...)}
	cmd.onWarning = func(message string) error {
		skipped = cmp.Or(skipped, skippedSnapshot(r, message))
		return nil
	}
	if err := c.query(ctx, r, cmd, &stored); err != nil {
		return nil, err
	}
	return convertSnapshots(stored), skipped
}

// skippedSnapshot returns the error for a warning about snapshots that restic cannot read, after which it still succeeds. A
// snapshot that no longer exists is no error.
func skippedSnapshot(r Repository, message string) error {
	ignored := strings.HasPrefix(message, "Ignoring ")
	switch {
	case strings.HasPrefix(message, "could not load snapshots"), ignored && isDenied.MatchString(message):
		return classify(r, message)
	case ignored && !isMissing.MatchString(message):
		return damaged(r, message).WithHint("restore the file of that name in the repository's directory snapshots, or delete it")
	}
	return nil
}

func convertSnapshots(stored []storedSnapshot) (snapshots []Snapshot) {
	for _, s := range stored {
		summary := s.Summary
		out := Snapshot{ID: s.ID, Time: s.Time.UTC(), Host: s.Hostname, Bytes: summary.Bytes, Added: summary.Added, Original: s.Original}
		out.saved = inventory{dirs: summary.NewDirs + summary.ChangedDirs + summary.UnmodifiedDirs, bytes: summary.Bytes}
		out.lacksSummary = summary.Start.IsZero()
		for _, tag := range s.Tags {
			if files, ok := strings.CutPrefix(tag, filesTag); ok {
				out.saved.files, _ = strconv.ParseInt(files, 10, 64)
				out.Incomplete = !summary.Start.IsZero() && out.saved.files != summary.New+summary.Changed+summary.Unmodified
			} else if links, ok := strings.CutPrefix(tag, symlinksTag); ok {
				out.saved.symlinks, _ = strconv.ParseInt(links, 10, 64)
			} else {
				out.Tags = append(out.Tags, tag)
			}
		}
		snapshots = append(snapshots, out)
	}
	slices.SortFunc(snapshots, func(a, b Snapshot) int { return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.ID, b.ID)) })
	return snapshots
}

// A storedNode is an entry of a tree as restic prints it.
type storedNode struct {
	Name, Type string
	Size       int64
	Mode       fs.FileMode
	UID, GID   uint32
	Mtime      time.Time
	Attributes []struct {
		Name  string
		Value []byte
	} `json:"extended_attributes"`
}

// locate returns the absolute form of a path within a snapshot.
func locate(id, name string) (string, error) {
	if !isID(id) {
		return "", noSnapshot(id)
	}
	if strings.Contains(name, "\x00") || len(name) > maxValue || slices.Contains(strings.Split(name, "/"), "..") {
		return "", api.Errorf(api.BadRequest, "Invalid path %.200q", name).WithHint(`use at most %d bytes, without ".."`, maxValue)
	}
	return path.Clean("/" + name), nil
}

func noSnapshot(id string) error {
	return api.Errorf(api.NotFound, "The repository has no backup %.64q", id).WithHint("see incus backup list")
}

func noFile(name string) error {
	return api.Errorf(api.NotFound, "The backup has no file %.200q", strings.TrimPrefix(name, "/")).
		WithHint("check the path; symbolic links in it aren't followed")
}

// readWarning returns the onWarning of a command that reads a path of a snapshot.
func readWarning(id, name string) func(string) error {
	return func(message string) error {
		switch {
		case strings.Contains(message, "failed to load snapshot") && isMissing.MatchString(message):
			return noSnapshot(id)
		case strings.HasPrefix(message, "path ") && (strings.Contains(message, ": not found") || strings.Contains(message, ": not a dir")):
			return noFile(name)
		}
		return nil
	}
}

// List returns an entry and, for a directory, its children in the order of their names. It follows no symbolic link, and fails
// with api.NotFound or api.TooLarge. In names, bytes that are not UTF-8 are replaced.
func (c *Client) List(ctx context.Context, r Repository, id, name string) (self Node, children []Node, err error) {
	return c.list(ctx, r, id, name, true)
}

func (c *Client) list(ctx context.Context, r Repository, id, name string, withChildren bool) (self Node, children []Node, err error) {
	if name, err = locate(id, name); err != nil {
		return self, nil, err
	}
	if name == "/" {
		self = Node{Name: ".", Type: "dir", Mode: fs.ModeDir | 0o700}
	}
	cmd := command{kind: lookup, args: []string{"ls", "--json", "--no-lock", id, name}, onWarning: readWarning(id, name)}
	cmd.onLine = func(line []byte) error {
		var n storedNode
		if err := bounded.Unmarshal(line, &n, bounded.Small); err != nil {
			return unexpectedOutput(err)
		}
		node := Node{n.Name, n.Type, n.Size, n.Mode, n.UID, n.GID, n.Mtime.UTC()}
		switch {
		case n.Type == "": // the snapshot itself
		case self.Type == "":
			self = node
		case len(children) == maxChildren:
			return api.Errorf(api.TooLarge, "%.200q has more than %d entries", name, maxChildren).WithHint("list it with restic ls")
		case withChildren:
			children = append(children, node)
		}
		return nil
	}
	if err := c.run(ctx, r, cmd); err != nil {
		return Node{}, nil, err
	}
	if self.Type == "" {
		return self, nil, noFile(name)
	}
	return self, children, nil
}

// Dump writes the content of a regular file. It fails with api.NotFound, with api.BadRequest for any other type, or with the error
// of w. It waits for a Write that blocks.
func (c *Client) Dump(ctx context.Context, r Repository, id, name string, w io.Writer) error {
	self, _, err := c.list(ctx, r, id, name, false) // restic would dump a directory as a tar file
	if err != nil {
		return err
	}
	if self.Type != "file" {
		return api.Errorf(api.BadRequest, "%.200q isn't a regular file", name).WithHint("name a regular file")
	}
	name = path.Clean("/" + name)
	return c.run(ctx, r, command{kind: bulk, args: []string{"dump", "--no-lock", id, name}, stdout: w, onWarning: readWarning(id, name)})
}

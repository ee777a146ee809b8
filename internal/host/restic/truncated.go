package restic

import (
	"context"

	"incusd/internal/shared/bounded"
)

// The tags with the numbers of regular files and of symbolic links that a backup has found in its source. restic's own summary
// has the number of directories, but not that of links.
const (
	filesTag    = "incusd-files="
	symlinksTag = "incusd-symlinks="
)

// An inventory counts the content of a snapshot. bytes is the total length of its files.
type inventory struct{ files, symlinks, dirs, bytes int64 }

// IsTruncated reports whether a snapshot has less content than its backup has stored. "restic repair snapshots" cuts the lost parts
// out of files and empties the lost directories, but keeps the summary. With --forget, its result differs from that of a harmless
// "restic copy" or "restic tag" only in the tree, so IsTruncated lists the whole tree of any snapshot that has an Original.
// Without the summary, a file that was cut short cannot be recognized, so such a snapshot counts as truncated.
func (c *Client) IsTruncated(ctx context.Context, r Repository, s Snapshot) (bool, error) {
	if s.Original == "" {
		return false, nil
	}
	if s.lacksSummary {
		return true, nil
	}
	if !isID(s.ID) {
		return false, noSnapshot(s.ID)
	}
	var found inventory
	cmd := command{kind: bulk, args: []string{"ls", "--json", "--no-lock", s.ID}, onWarning: readWarning(s.ID, "/")}
	cmd.onLine = func(line []byte) error {
		var n storedNode
		if err := bounded.Unmarshal(line, &n, bounded.Small); err != nil {
			return unexpectedOutput(err)
		}
		switch n.Type {
		case "file":
			found.files++
			found.bytes += n.Size
		case "symlink":
			found.symlinks++
		case "dir":
			found.dirs++
		}
		return nil
	}
	if err := c.run(ctx, r, cmd); err != nil {
		return false, err
	}
	saved := s.saved
	return found.files < saved.files || found.symlinks < saved.symlinks || found.dirs < saved.dirs || found.bytes < saved.bytes, nil
}

package storage

import (
	"archive/tar"
	"context"
	"crypto/rand"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"incusd/internal/base/durable"
	"incusd/internal/shared/yamltext"
)

// btrfsHeaderEntry lists the subvolumes of each state, since each has a stream of its own.
const btrfsHeaderEntry = "backup/optimized_header.yaml"

type btrfsHeader struct {
	Subvolumes []btrfsSubvolume `yaml:"subvolumes"`
}

type btrfsSubvolume struct {
	Path     string `yaml:"path"`     // within the volume, which is "/"
	Snapshot string `yaml:"snapshot"` // the name of the state
	ReadOnly bool   `yaml:"readonly"`
}

// entry returns the name of the subvolume's stream.
func (s btrfsSubvolume) entry(state nativeState) string {
	if s.Path == "/" {
		return state.entry + streamSuffix
	}
	return state.entry + "_" + strings.NewReplacer("-", "--", "/", "-").Replace(s.Path[1:]) + streamSuffix
}

// byState groups the subvolumes by the name of their state.
func (h btrfsHeader) byState() map[string][]btrfsSubvolume {
	groups := map[string][]btrfsSubvolume{}
	for _, s := range h.Subvolumes {
		groups[s.Snapshot] = append(groups[s.Snapshot], s)
	}
	return groups
}

func (d *btrfsDriver) NativeFormat() NativeFormat {
	return NativeFormat{Supported: true, Header: true, Confined: true}
}

func (d *btrfsDriver) SnapshotWithFile(ctx context.Context, p Pool, source, snapshot Volume, name string, content []byte) error {
	if err := d.Snapshot(ctx, p, source, snapshot); err != nil {
		return err
	}
	return replaceFile(filepath.Join(snapshot.pathIn(d.root(p)), name), content)
}

// createScratch creates an empty subvolume and opens it.
func (d *btrfsDriver) createScratch(ctx context.Context, p Pool, scratch Volume) (*os.File, error) {
	if err := createParentDir(d.root(p), scratch); err != nil {
		return nil, err
	}
	if _, err := d.run(ctx, "btrfs", "subvolume", "create", scratch.pathIn(d.root(p))); err != nil {
		return nil, err
	}
	return openDir(scratch.pathIn(d.root(p)))
}

// SendNative bases each stream on the same subvolume in the state before. btrfs compares any two subvolumes, so that state
// need not be an ancestor.
func (d *btrfsDriver) SendNative(ctx context.Context, p Pool, states []nativeState, scratch Volume, w *tar.Writer) error {
	var header btrfsHeader
	for _, state := range states {
		if err := header.add(state.name, state.volume.pathIn(d.root(p)), "/"); err != nil {
			return err
		}
	}
	text, err := yamltext.Marshal(header)
	if err != nil {
		return err
	}
	if err := writeEntry(w, btrfsHeaderEntry, func(w io.Writer) error { _, err := w.Write(text); return err }); err != nil {
		return err
	}
	dir, err := d.createScratch(ctx, p, scratch)
	if err != nil {
		return err
	}
	defer dir.Close()
	subvolumes, previous := header.byState(), map[string]string{}
	for _, state := range states {
		sent := map[string]string{}
		for _, s := range subvolumes[state.name] {
			source := filepath.Join(state.volume.pathIn(d.root(p)), s.Path)
			if s.Path != "/" || !s.ReadOnly {
				if source, err = readOnlyCopy(source, dir); err != nil {
					return err
				}
			}
			send := func(w io.Writer) error {
				if parent := previous[s.Path]; parent != "" {
					return sendIncrement(ctx, w, parent, source)
				}
				return streamFrom(ctx, w, "btrfs", "send", source)
			}
			if err := writeEntry(w, s.entry(state), send); err != nil {
				return err
			}
			sent[s.Path] = source
		}
		previous = sent
	}
	return nil
}

// add appends the subvolume at a path in a volume, followed by those nested in it.
func (h *btrfsHeader) add(state, volume, at string) error {
	subvolume, err := openDir(filepath.Join(volume, at))
	if err != nil {
		return err
	}
	defer subvolume.Close()
	readOnly, err := isReadOnly(subvolume)
	if err != nil {
		return err
	}
	h.Subvolumes = append(h.Subvolumes, btrfsSubvolume{at, state, readOnly})
	nested, err := listNested(subvolume)
	slices.Sort(nested)
	for i := 0; i < len(nested) && err == nil; i++ {
		err = h.add(state, volume, path.Join(at, nested[i]))
	}
	return err
}

// readOnlyCopy snapshots a subvolume into a directory, because btrfs sends only read-only ones.
func readOnlyCopy(source string, dir *os.File) (copied string, err error) {
	subvolume, err := openDir(source)
	if err != nil {
		return "", err
	}
	defer subvolume.Close()
	name := rand.Text()
	if err := createSnapshot(subvolume, dir, name, false); err != nil { // see snapshotInto
		return "", err
	}
	copied = filepath.Join(dir.Name(), name)
	return copied, setReadOnly(copied)
}

// A receivedSubvolume is a subvolume of an archive with its name in the scratch volume.
type receivedSubvolume struct {
	btrfsSubvolume
	name string
}

func (d *btrfsDriver) ReceiveNative(
	ctx context.Context, p Pool, states []nativeState, scratch Volume, r *nativeReader,
) (func(int, Volume) error, error) {
	subvolumes, err := readBtrfsHeader(r, states)
	if err != nil {
		return nil, err
	}
	dir, err := d.createScratch(ctx, p, scratch)
	if err != nil {
		return nil, err
	}
	dir.Close()
	writeback, err := durable.WatchWriteback(d.root(p)) // btrfs receive does not sync
	if err != nil {
		return nil, err
	}
	defer writeback.Close()
	filter, received := streamFilter{uuids: map[string][]byte{}}, make([][]receivedSubvolume, len(states))
	for i, state := range states {
		for _, s := range subvolumes[state.name] {
			if err := r.open(state, s.entry(state)); err != nil {
				return nil, err
			}
			name := rand.Text()
			write := func(w io.Writer) error { return filter.copy(w, r, name) }
			if err := streamInto(ctx, write, "btrfs", "receive", "-e", "--chroot", dir.Name()); err != nil {
				return nil, r.explain(err)
			}
			received[i] = append(received[i], receivedSubvolume{s, name})
		}
	}
	if err := writeback.Sync(); err != nil {
		return nil, err
	}
	return func(state int, to Volume) error {
		if err := createParentDir(d.root(p), to); err != nil {
			return err
		}
		if err := assemble(dir.Name(), received[state], to.pathIn(d.root(p)), to.Kind == KindSnapshot); err != nil {
			return r.explain(err)
		}
		return d.configureNew(ctx, p, to, false)
	}, nil
}

// readBtrfsHeader returns the subvolumes of each state, the top one first. Old archives have no header and no nested ones.
func readBtrfsHeader(r *nativeReader, states []nativeState) (map[string][]btrfsSubvolume, error) {
	var header btrfsHeader
	switch head, err := r.peek(); {
	case err != nil:
		return nil, err
	case head.Name != btrfsHeaderEntry:
		for _, state := range states {
			header.Subvolumes = append(header.Subvolumes, btrfsSubvolume{Path: "/", Snapshot: state.name})
		}
	default:
		r.peeked = nil
		if err := yamltext.Read(r, &header); err != nil {
			return nil, r.explain(err)
		}
	}
	groups := header.byState()
	for _, state := range states {
		if len(groups[state.name]) == 0 {
			return nil, corruptArchive("its header lacks %s", state.entry)
		}
		for i, s := range groups[state.name] {
			if !path.IsAbs(s.Path) || path.Clean(s.Path) != s.Path || (s.Path == "/") != (i == 0) {
				return nil, corruptArchive("its header has the subvolume %.200q", s.Path)
			}
		}
	}
	return groups, nil
}

// assemble creates the volume at a path from snapshots of its received subvolumes.
func assemble(scratch string, subvolumes []receivedSubvolume, at string, readOnly bool) error {
	parent, err := os.Open(filepath.Dir(at))
	if err != nil {
		return err
	}
	defer parent.Close()
	subvolumes = slices.SortedFunc(slices.Values(subvolumes), func(a, b receivedSubvolume) int { return len(a.Path) - len(b.Path) })
	subvolumes[0].ReadOnly = readOnly
	for _, s := range subvolumes {
		source, err := openDir(filepath.Join(scratch, s.name)) // a later stream may have put a link in its place
		if err != nil {
			return err
		}
		err = graft(source, parent, filepath.Base(at)+strings.TrimSuffix(s.Path, "/"), false)
		source.Close()
		if err != nil {
			return err
		}
	}
	for _, s := range subvolumes {
		if s.ReadOnly {
			if err := setReadOnly(filepath.Join(at, s.Path)); err != nil {
				return err
			}
		}
	}
	return nil
}

package format

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/host/archive"
)

const (
	tarBlock = 512
	// maxSections bounds the memory of a scan.
	maxSections = 100_000
	// btrfsHeaderEntry lists the subvolumes in an optimized btrfs archive.
	btrfsHeaderEntry = "backup/optimized_header.yaml"
)

// A scan reads an archive until its settings are known. If they come first, the Reader streams the rest. Otherwise the scan
// spools the whole archive, and the Reader gets its entries in the order of an export.
type scan struct {
	*Reader
	// documents has the texts of the ConfigFile and the btrfs header. A later entry replaces an earlier one, as with tar -x.
	documents map[string][]byte
	// asExported is set if the archive begins like those that Incus, LXD and this package write.
	asExported bool
	// hasData is set once an entry was read that is not one of the leading ones.
	hasData bool
	// parts has the sections of the spool with the entries of each part; see partOf.
	parts    map[string][]section
	sections int
	sparse   int64 // total length of the sparse files
}

// A section is a range of whole tar entries.
type section struct{ start, end int64 }

// partOf returns the directory or file of the state that an entry would belong to.
func partOf(name string) string {
	elements := strings.SplitN(name, "/", 4)
	n := 2
	if strings.HasPrefix(name, "backup/snapshots/") || strings.HasPrefix(name, "backup/volume-snapshots/") {
		n = 3
	}
	return strings.Clone(path.Join(elements[:min(n, len(elements))]...))
}

// isLeading reports whether an entry has settings, or nothing that an import needs.
func isLeading(head *tar.Header) bool {
	if head.Typeflag == tar.TypeDir {
		return slices.Contains([]string{".", "backup", instanceDir, "backup/snapshots", "backup/volume-snapshots"}, head.Name)
	}
	return head.Typeflag == tar.TypeReg && (head.Name == indexEntry || head.Name == configEntry)
}

// offset returns the position in the spool at which the next entry begins, once the current one has been read.
func (s *scan) offset() int64 { return (s.spool.size() + tarBlock - 1) / tarBlock * tarBlock }

func (s *scan) run() error {
	for {
		start := s.offset()
		head, err := s.peekAny()
		if err != nil {
			return err
		}
		if head == nil {
			return s.replay()
		}
		if start == 0 {
			s.asExported = head.Name == indexEntry && head.Format != tar.FormatGNU && head.AccessTime.IsZero() // or GNU tar wrote it
		}
		if !s.hasData && !isLeading(head) && s.canStream() {
			s.spool.close()
			s.spool, s.stream.spool = nil, nil
			return s.settle()
		}
		s.next = nil
		if err := s.consume(head); err != nil {
			return err
		}
		if !isLeading(head) {
			s.hasData = true
			err = s.record(partOf(head.Name), section{start, s.offset()})
		}
		if err != nil {
			return err
		}
	}
}

// canStream reports whether the leading entries suffice. An archive that was repacked may have been edited, and the streams
// of an optimized one may be in any order.
func (s *scan) canStream() bool {
	switch x := s.Index; {
	case x == nil:
		return false
	case x.Optimized:
		return s.asExported
	case x.hasConfigFile():
		return s.documents[configEntry] != nil || s.asExported && x.Config.Container != nil
	}
	return true
}

// consume reads the content of an entry.
func (s *scan) consume(head *tar.Header) (err error) {
	isFile := head.Typeflag == tar.TypeReg
	switch {
	case isFile && head.Name == indexEntry:
		text, err := s.readDocument()
		if err == nil {
			s.Index, err = parseIndex(text)
		}
		return err
	case isFile && (head.Name == configEntry || head.Name == btrfsHeaderEntry):
		s.documents[head.Name], err = s.readDocument()
	case s.Index == nil && (head.Name == "metadata.yaml" || head.Name == Rootfs):
		return errNoIndex()
	case archive.IsSparse(head) && head.Size > archive.MaxSparse-s.sparse:
		return archive.TooSparse(head.Name)
	case archive.IsSparse(head):
		s.sparse += head.Size
	}
	if err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, s.content()); err != nil {
		return unreadable(err)
	}
	return nil
}

func errNoIndex() error {
	return api.Errorf(api.BadRequest, "Backup is missing at %q", indexEntry).WithHint("to import an image, use incus image import")
}

func (s *scan) record(part string, next section) error {
	sections := s.parts[part]
	if last := len(sections) - 1; last >= 0 && sections[last].end == next.start {
		sections[last].end = next.end
		return nil
	}
	const maxPart = 1024 // bytes; two directories and a file name
	s.sections++
	if s.sections > maxSections || len(part) > maxPart {
		return invalid("it has too many entries outside its directories, such as %.200q", part)
	}
	s.parts[part] = append(sections, next)
	return nil
}

// settle completes the index with the ConfigFile, if that has been read.
func (s *scan) settle() error {
	text := s.documents[configEntry]
	if text == nil || !s.Index.hasConfigFile() {
		return s.Index.complete()
	}
	x, differences, err := s.Index.withConfigFile(text)
	if differences != "" {
		s.Warnings = append(s.Warnings, fmt.Sprintf("%s and %s differ in %s; as in Incus, %s applies", indexEntry, configEntry, differences, ConfigFile))
	}
	s.Index = x
	return err
}

// replay lets the Reader read the spool, after the end of the archive.
func (s *scan) replay() error {
	s.stream.spool = nil
	if err := s.verifyEnd(); err != nil {
		return err
	}
	if s.Index == nil {
		return errNoIndex()
	}
	if s.parts[instanceDir+".bin"] != nil { // LXD 3 does not say so in the index
		s.Index.Optimized = true
	}
	if err := s.settle(); err != nil {
		return err
	}
	order, err := s.exportOrder()
	if err != nil {
		return err
	}
	content, err := s.spool.finish()
	if err != nil {
		return err
	}
	var readers []io.Reader
	for _, part := range order {
		for _, section := range s.parts[part] {
			readers = append(readers, io.NewSectionReader(content, section.start, section.end-section.start))
		}
		delete(s.parts, part)
	}
	if unused := slices.Sorted(maps.Keys(s.parts)); len(unused) > 0 {
		s.Warnings = append(s.Warnings, fmt.Sprintf("the index does not list %d files or directories of the archive, which are ignored: %+.80q",
			len(unused), unused[:min(len(unused), maxDifferences)]))
	}
	s.restart(io.MultiReader(append(readers, bytes.NewReader(make([]byte, 2*tarBlock)))...))
	return nil
}

// exportOrder returns the parts that the index calls for.
func (s *scan) exportOrder() (order []string, err error) {
	x := s.Index
	if !x.Optimized {
		for state := range x.Current() + 1 {
			order = append(order, x.entry(state))
		}
		return order, nil
	}
	var header struct {
		Subvolumes []struct{ Path, Snapshot string }
	}
	if err := decode(btrfsHeaderEntry, s.documents[btrfsHeaderEntry], &header); err != nil {
		return nil, err
	}
	nested := map[string][]string{} // the ends of the names of a state's further streams, as package storage expects them
	for _, subvolume := range header.Subvolumes {
		if at := strings.TrimPrefix(subvolume.Path, "/"); at != "" {
			nested[subvolume.Snapshot] = append(nested[subvolume.Snapshot], "_"+strings.NewReplacer("-", "--", "/", "-").Replace(at))
		}
	}
	order = []string{btrfsHeaderEntry}
	for state, name := range slices.Concat(x.Snapshots, []string{""}) {
		for _, end := range slices.Concat([]string{""}, nested[name]) {
			order = append(order, strings.TrimSuffix(x.entry(State(state)), x.imageSuffix())+end+".bin")
		}
	}
	return order, nil
}

package replay

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"hash"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"incusd/internal/state"
)

var (
	update = flag.Bool("update", false, "write the checksums")
	logs   = flag.String("logs", "testdata", "the directory of the recorded logs")
)

// newestReleased is the command version of the newest release. Checksums up to it are final.
const newestReleased = 5

// interval is the minimum number of lines of a log between two checkpoints. Long logs have at most maxCheckpoints.
const (
	interval       = 5
	maxCheckpoints = 200
)

func TestRecordedLogsKeepTheirEffect(t *testing.T) {
	paths, err := filepath.Glob(filepath.Join(*logs, "*.log"))
	if err != nil || len(paths) == 0 {
		t.Fatalf("no logs in %s: %v", *logs, err)
	}
	accepted, replayed := map[string]bool{}, 0
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			got := replay(t, readLines(t, path), accepted)
			replayed++
			sumPath := strings.TrimSuffix(path, ".log") + ".sum"
			want := readCheckpoints(t, sumPath)
			for n, w := range want[:min(len(want), len(got))] {
				if got[n] != w && (!*update || w.version <= newestReleased) {
					t.Fatalf("first difference, at or shortly before line %d:\n got %+v\nwant %+v", w.line, got[n], w)
				}
			}
			if *update {
				writeCheckpoints(t, sumPath, got)
			} else if len(got) != len(want) {
				t.Fatalf("got %d checkpoints, want %d", len(got), len(want))
			}
		})
	}
	if *logs != "testdata" || replayed < len(paths) {
		return
	}
	for _, kind := range releasedKinds(t) {
		if !accepted[kind] {
			t.Errorf("no log has an accepted command %s of a released version; record one as doc.go describes", kind)
		}
	}
}

// releasedKinds returns the kinds of commands that the newest release can apply. Package state has a golden file of each
// kind, and a golden snapshot of each release.
func releasedKinds(t *testing.T) []string {
	const golden = "../../internal/state/testdata"
	read := func(path string) []byte {
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	released := state.New()
	if err := released.Restore(bytes.NewReader(read(fmt.Sprintf("%s/snapshot/v%d.jsonl", golden, newestReleased)))); err != nil {
		t.Fatal(err)
	}
	paths, _ := filepath.Glob(golden + "/command/*.json") // the pattern is valid
	kinds := map[string]bool{}
	for _, path := range paths {
		commands, err := state.DecodeEntry(read(path))
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		if state.Check(&commands[0], released.View()) == nil {
			kinds[commands[0].Kind] = true
		}
	}
	if len(kinds) == 0 {
		t.Fatalf("no released command in %s", golden)
	}
	return slices.Sorted(maps.Keys(kinds))
}

// A checkpoint holds the checksums after one line of a log.
type checkpoint struct {
	line, version            int
	output, tables, requests string
}

// replay applies a log to a new store. It adds to accepted the kinds of the commands that a released version has accepted.
func replay(t *testing.T, lines []string, accepted map[string]bool) []checkpoint {
	store, output := state.New(), sha256.New()
	every := max(interval, len(lines)/maxCheckpoints)
	var checkpoints []checkpoint
	for n, line := range lines {
		number := n + 1
		if err := applyLine(store, line, output, accepted); err != nil {
			t.Fatalf("line %d: %v", number, err)
		}
		if number%every != 0 && number != len(lines) {
			continue
		}
		c := checkpoint{line: number, version: store.View().CommandVersion(), output: short(output)}
		c.tables, c.requests = snapshotSums(t, store.View())
		checkpoints = append(checkpoints, c)
		output.Reset()
	}
	return checkpoints
}

// applyLine passes one line of a log to store, and writes the results and events to output.
func applyLine(store *state.Store, line string, output hash.Hash, accepted map[string]bool) error {
	call, argument, _ := strings.Cut(line, " ")
	switch call {
	case "snapshot":
		return store.Restore(strings.NewReader(strings.ReplaceAll(argument, "\t", "\n")))
	case "servers":
		var servers []state.Server
		if err := json.Unmarshal([]byte(argument), &servers); err != nil {
			return err
		}
		store.SetServers(servers)
		return nil
	case "entry":
		var index, term uint64
		if _, err := fmt.Sscan(argument, &index, &term); err != nil {
			return err
		}
		entry := []byte(strings.SplitN(argument, " ", 3)[2])
		isReleased := store.View().CommandVersion() <= newestReleased
		results, events, err := store.Apply(index, term, entry)
		if err != nil {
			return err
		}
		commands, _ := state.DecodeEntry(entry) // Apply has decoded it
		for n, c := range commands {
			if isReleased && results[n].Err == nil {
				accepted[c.Kind] = true
			}
		}
		return json.NewEncoder(output).Encode([]any{results, events})
	}
	return fmt.Errorf("unknown call %.20q", call)
}

// snapshotSums returns the checksums of the retained requests and of the rest of a snapshot, so that a failure shows
// whether only a stored answer differs.
func snapshotSums(t *testing.T, view *state.View) (tables, requests string) {
	var snapshot bytes.Buffer
	if err := view.Persist(&snapshot); err != nil {
		t.Fatal(err)
	}
	tableSum, requestSum := sha256.New(), sha256.New()
	for line := range bytes.Lines(snapshot.Bytes()) {
		switch {
		case bytes.HasPrefix(line, []byte(`{"table":"request"`)):
			requestSum.Write(line)
		case bytes.HasPrefix(line, []byte(`{"sha256":`)): // the trailer covers both parts
		default:
			tableSum.Write(line)
		}
	}
	return short(tableSum), short(requestSum)
}

func short(h hash.Hash) string { return fmt.Sprintf("%.6x", h.Sum(nil)) }

// readLines returns the lines of a file; none if it does not exist.
func readLines(t *testing.T, path string) []string {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(strings.TrimSuffix(string(data), "\n"), "\n")
}

func readCheckpoints(t *testing.T, path string) []checkpoint {
	var all []checkpoint
	for _, line := range readLines(t, path) {
		var c checkpoint
		if _, err := fmt.Sscan(line, &c.line, &c.version, &c.output, &c.tables, &c.requests); err != nil {
			t.Fatalf("%s: %q: %v", path, line, err)
		}
		all = append(all, c)
	}
	return all
}

func writeCheckpoints(t *testing.T, path string, all []checkpoint) {
	var text bytes.Buffer
	for _, c := range all {
		fmt.Fprintln(&text, c.line, c.version, c.output, c.tables, c.requests)
	}
	if err := os.WriteFile(path, text.Bytes(), 0o644); err != nil {
		t.Fatal(err)
	}
}

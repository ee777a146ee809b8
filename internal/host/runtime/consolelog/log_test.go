package consolelog

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, dir string) []byte {
	t.Helper()
	text, f, err := Follow(dir)
	must(t, err)
	f.Close()
	return text
}

func numberedLines(size int) (text []byte) {
	for n := 0; len(text) < size; n++ {
		text = fmt.Appendf(text, "line %d\n", n)
	}
	return text
}

func TestFollowerTwoRotationsBehindLosesNothing(t *testing.T) {
	dir, all := t.TempDir(), numberedLines(rotateSize*5/2)
	must(t, Append(dir, all[:3]))
	got, f, err := Follow(dir)
	must(t, err)
	defer f.Close()
	for chunk := range slices.Chunk(all[3:], 4099) {
		must(t, Append(dir, chunk))
	}
	chunk := make([]byte, chunkSize)
	for n := 1; n > 0; {
		n, err = f.Poll(chunk)
		must(t, err)
		got = append(got, chunk[:n]...)
	}
	if !bytes.Equal(got, all) {
		t.Errorf("the follower has read %d bytes, which differ from the %d written", len(got), len(all))
	}
	if kept := read(t, dir); !bytes.HasSuffix(all, kept) || !bytes.HasPrefix(kept, []byte("line ")) || len(kept)/rotateSize != 1 {
		t.Errorf("the log has %d bytes, and begins with %.20q", len(kept), kept)
	}
}

func TestLogWithoutLineBreaksIsBounded(t *testing.T) {
	dir := t.TempDir()
	for range 4 * rotateSize / chunkSize {
		must(t, Append(dir, make([]byte, chunkSize)))
	}
	if size := len(read(t, dir)); size > 2*(rotateSize+maxOverrun) {
		t.Errorf("the log has %d bytes", size)
	}
}

func FuzzTail(f *testing.F) {
	for lines := -1; lines < 5; lines++ {
		f.Add([]byte("a\n\nb\n"), lines)
		f.Add([]byte("\na\nb"), lines)
	}
	f.Fuzz(func(t *testing.T, text []byte, lines int) {
		want := slices.Collect(bytes.Lines(text))
		if lines >= 0 {
			want = want[max(0, len(want)-lines):]
		}
		if got := Tail(text, lines); !bytes.Equal(got, bytes.Join(want, nil)) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

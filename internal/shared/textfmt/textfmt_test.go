package textfmt

import (
	"os/exec"
	"strings"
	"testing"
	"time"
)

func check[T comparable](t *testing.T, format func(T) string, cases map[T]string) {
	t.Helper()
	for value, want := range cases {
		if got := format(value); got != want {
			t.Errorf("%v: got %q, want %q", value, got, want)
		}
	}
}

func TestSizesHaveTheirUnits(t *testing.T) {
	check(t, Size, map[uint64]string{0: "0B", 1023: "1023B", 1024: "1.00KiB", 1536 << 20: "1.50GiB", 1<<64 - 1: "16.00EiB"})
	check(t, Size, map[int64]string{-5: "0B", 2047: "2.00KiB", 1 << 40: "1.00TiB"})
	check(t, DecimalSize, map[float64]string{0: "0B", 999.9: "999B", 1000: "1.00kB", 12.3e6: "12.30MB", 2e12: "2.00TB"})
	check(t, ImageSize, map[int64]string{1024: "0.00MiB", 2 << 30: "2048.00MiB"})
	check(t, ExactSize, map[uint64]string{0: "0B", 1025: "1025B", 1024: "1KiB", 1536 << 20: "1536MiB", 9 << 30: "9GiB", 1 << 63: "8EiB"})
}

// Recorded logs contain these texts.
func TestTruncatedSizeNeverChanges(t *testing.T) {
	check(t, TruncatedSize, map[int64]string{-1: "-1B", 1023: "1023B", 2047: "1.99KiB", 1536 << 20: "1.50GiB", 1 << 60: "1024.00PiB"})
}

func TestDurationsAreShort(t *testing.T) {
	const s, m, h = time.Second, time.Minute, time.Hour
	check(t, Duration, map[time.Duration]string{0: "0s", 30 * m: "30m", 10 * h: "10h", h + 10*m: "1h10m", h + 10*s: "1h10s"})
	check(t, RoughDuration, map[time.Duration]string{
		-s: "0s", 1540 * time.Millisecond: "1.5s", 42*s + 1: "42s", m - 1: "1m", 10*m + 5*s: "10m", h - 1: "1h",
		30*h + m: "30h", 95 * h: "3 days",
	})
	check(t, Milliseconds, map[int64]string{0: "0ms", 999: "999ms", 1400: "1s", 65_000: "1m5s"})
}

func TestCountInflectsItsNoun(t *testing.T) {
	check(t, func(n int) string { return Count(n, "stand-by") }, map[int]string{0: "0 stand-bys", 1: "1 stand-by", 2: "2 stand-bys"})
	check(t, func(n int) string { return Count(n, "repository") }, map[int]string{1: "1 repository", 2: "2 repositories"})
}

func TestOnlySpecialWordsAreQuoted(t *testing.T) {
	const want = `cp path=/a+b '' 'a b' 'it'\''s'`
	if got := ShellWords("cp", "path=/a+b", "", "a b", "it's"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestShellReadsWordsBack(t *testing.T) {
	words := []string{"plain", "", "a b", "it's", `"$HOME"`, "*", "~", "#", "a;b", "a\nb", `\`, "Größe"}
	got, err := exec.Command("sh", "-c", `printf '%s|' `+ShellWords(words...)).Output()
	if want := strings.Join(words, "|") + "|"; err != nil || string(got) != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}

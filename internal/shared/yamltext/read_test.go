package yamltext

import (
	"fmt"
	"maps"
	"reflect"
	"runtime"
	"runtime/debug"
	"strings"
	"syscall"
	"testing"
	"time"
	"unicode/utf16"

	"go.yaml.in/yaml/v3"
)

// numbered repeats a format, in which each № stands for the number of the repetition, and each ^ for the one before.
func numbered(format string, count int) string {
	var all strings.Builder
	for n := 1; n <= count; n++ {
		all.WriteString(strings.ReplaceAll(strings.ReplaceAll(format, "№", fmt.Sprint(n)), "^", fmt.Sprint(n-1)))
	}
	return all.String()
}

func inUTF16(text string) string {
	var encoded []byte
	for _, unit := range utf16.Encode([]rune("\uFEFF" + text)) {
		encoded = append(encoded, byte(unit), byte(unit>>8))
	}
	return string(encoded)
}

// cost returns the bytes that f allocates, and the CPU time of its thread, which the load of the host does not change.
func cost(f func()) (allocated uint64, cpu time.Duration) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	read := func() (uint64, time.Duration) {
		var memory runtime.MemStats
		var usage syscall.Rusage
		runtime.ReadMemStats(&memory)
		_ = syscall.Getrusage(syscall.RUSAGE_THREAD, &usage) // it fails only for invalid arguments
		return memory.TotalAlloc, time.Duration(usage.Utime.Nano())
	}
	allocatedBefore, cpuBefore := read()
	f()
	allocated, cpu = read()
	return allocated - allocatedBefore, cpu - cpuBefore
}

// checkCost decodes a text into a value without a type and into a struct. It fails the test if the memory or the time is out of
// proportion to the text, or if an error is long. It returns the first error.
func checkCost(t *testing.T, text string) error {
	t.Helper()
	size := len(text)
	if strings.Contains(text, "*") { // a repeated node costs as much as two bytes of the densest text
		size += 2 * min(AliasFactor*size, MaxSize) / nodeSize
	}
	var errs []error
	for _, into := range []any{new(any), new(sample)} {
		var err error
		allocated, cpu := cost(func() { err = Unmarshal([]byte(text), into) })
		if limit := 1<<20 + 1000*uint64(size); allocated > limit {
			t.Errorf("%d bytes into %T allocate %d bytes, the limit is %d", len(text), into, allocated, limit)
		}
		if limit := slowdown * (100*time.Millisecond + time.Duration(size)*5*time.Microsecond); cpu > limit {
			t.Errorf("%d bytes into %T take %v, the limit is %v", len(text), into, cpu, limit)
		}
		if err != nil && len([]rune(err.Error())) > maxMessage+50 {
			t.Errorf("the error has %d bytes: %.300v", len(err.Error()), err)
		}
		errs = append(errs, err)
	}
	return errs[0]
}

// slowdown allows for the race detector.
var slowdown = func() time.Duration {
	info, _ := debug.ReadBuildInfo()
	if strings.Contains(info.String(), "-race=true") {
		return 10
	}
	return 1
}()

//test:norace
func TestCostIsProportionalToTheText(t *testing.T) {
	long := strings.Repeat("7", 100_000)
	tags := "%TAG !a! " + long + "\n---\n[" + strings.Repeat("!a!b c,", 10_000) + "]"
	comments := strings.Repeat("- ", 9000) + "a\n" + strings.Repeat("#\n #\n", 50_000) + "- b"
	for name, c := range map[string]struct{ text, want string }{
		"repeated keys":          {strings.Repeat("k: 1\n", 2000), `line 2: mapping key "k" already defined at line 1`},
		"repeated keys in flow":  {"{" + strings.Repeat("k,", 10_000) + "}", "already defined"},
		"repeated long keys":     {strings.Repeat("? k"+long+"\n", 3), `mapping key "k777`},
		"repeated aliased keys":  {"a: &a k\n" + strings.Repeat("*a : 1\n", 2000), "already defined"},
		"repeated merges":        {strings.Repeat("<<: {}\n", 2000), "already defined"},
		"repeated list keys":     {"{" + numbered("[№],", 5000) + "}", "already defined"},
		"many repetitions":       {strings.Repeat("- {k,k,k}\n", 5000), "(and 4999 more errors)"},
		"distinct keys":          {"map: {" + numbered("№,", 60_000) + "}", ""},
		"aliased distinct keys":  {"a: &a {" + numbered("№,", 10_000) + "}\nnested: [*a, *a, *a, *a]", ""},
		"type errors":            {"list: [" + strings.Repeat("{},", 20_000) + "]", ""},
		"nested aliases":         {"a0: &a0 [x]\n" + numbered("a№: &a№ [*a^, *a^, *a^]\n", 30), "aliases repeat too much"},
		"nested merges":          {"a0: &a0 {x: 1}\n" + numbered("a№: &a№ {<<: [*a^, *a^]}\n", 40), "aliases repeat too much"},
		"aliased long scalar":    {"[&a " + long + strings.Repeat(", *a", 100) + "]", "aliases repeat too much"},
		"aliased long tag":       {"[&a !" + long + " b" + strings.Repeat(", *a", 100) + "]", "aliases repeat too much"},
		"cycle":                  {"&a {b: [*a]}", "line 1: the alias is part of its own value"},
		"deep flow":              {strings.Repeat("[", 9000) + strings.Repeat("]", 9000), "more than 500 levels"},
		"deep blocks":            {strings.Repeat("- ", 50_000), "exceeded max depth"},
		"deep aliases":           {"- &a0 x\n" + numbered("- &a№ "+strings.Repeat("[", 300)+"*a^"+strings.Repeat("]", 300)+"\n", 2), "500 levels"},
		"comments after blocks":  {comments, "too many comments"},
		"comments after CR":      {strings.ReplaceAll(comments, "\n", "\r"), "too many comments"},
		"many tag directives":    {numbered("%TAG !a№! b\n", 20_000) + "---", "%TAG directives"},
		"long tag directive":     {tags, "%TAG directives"},
		"tag directive after LS": {"#\u2028" + tags, "%TAG directives"},
		"tag directive with BOM": {"\uFEFF" + tags, "%TAG directives"},
		"tags in UTF-16":         {inUTF16(tags), "%TAG directives"},
		"long invalid number":    {"!!int x" + long, "cannot decode"},
		"long unknown anchor":    {"*" + long, "unknown anchor"},
		"long mapping as key":    {"? {a: " + long + "x}", "invalid map key"},
		"too many entries":       {"[" + strings.Repeat("a,", MaxEntries) + "]", "more than 300000 lines"},
		"pairs in a list":        {"[" + strings.Repeat("a: b,", MaxEntries/2) + "]", "more than 300000 lines"},
		"entries in UTF-16":      {inUTF16(strings.Repeat("- a\n", MaxEntries/2+1)), "more than 300000 lines"},
		"too long":               {strings.Repeat("a", MaxSize+1), "more than 8 MiB"},
	} {
		t.Run(name, func(t *testing.T) {
			if err := checkCost(t, c.text); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

func TestDocumentsAreDecodedAsTheLibraryDoes(t *testing.T) {
	keys := numbered("  k№: v№\n", 3*maxKeys)
	for name, text := range map[string]string{
		"empty":         "",
		"comment":       "# nothing",
		"second":        "text: a\n---\ntext: b",
		"UTF-16":        inUTF16("text: Größe"),
		"directive":     "%TAG !a! tag:yaml.org,2002:\n---\ntext: !a!str 1",
		"large mapping": "map:\n" + keys + "  empty:\n  1: 2\n  '<<': quoted",
		"large merge":   "any: &a {k1: other, extra: 1}\nmap:\n  <<: [*a, {extra: 2, last: 3}]\n" + keys,
		"merged large":  "any: &a\n" + keys + "map: {k2: own, <<: *a}",
		"large struct":  keys + "  text: last",
		"ignored field": "unknown: {a: 1, a: 2}\ntext: b",
		"cloud-init": "#cloud-config\nscript: &script |\n" + numbered("  echo line № of a long script\n", 200) +
			"user: &user\n" + numbered("  option№: value\n", 20) + "any:\n" + numbered("- {<<: *user, name: u№, run: *script}\n", 500),
	} {
		var got, want sample
		if err := yaml.Unmarshal([]byte(text), &want); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if err := Unmarshal([]byte(text), &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %.500v, %v, want %.500v", name, fmt.Sprint(got), err, fmt.Sprint(want))
		}
	}
}

func TestDecodeLeavesTheDocumentUnchanged(t *testing.T) {
	text := "a: &a 1\nb: *a\n" + numbered("k№: v\n", 2*maxKeys)
	document, err := Parse([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	if err := Decode(document, new(any)); err != nil {
		t.Fatal(err)
	}
	if again, err := Marshal(document); string(again) != text {
		t.Errorf("got %s, %v", again, err)
	}
}

type endless struct{}

func (endless) Read(p []byte) (int, error) { return len(p), nil }

func TestReadStopsAtTheLimit(t *testing.T) {
	if err := Read(endless{}, new(any)); err == nil || !strings.Contains(err.Error(), "more than 8 MiB") {
		t.Errorf("got %v", err)
	}
}

// FuzzUnmarshal repeats two parts of its input, since a short text cannot show a cost that grows faster than the text.
func FuzzUnmarshal(f *testing.F) {
	f.Add("", "k: 1\n", "", "", "", uint16(2000))
	f.Add("map: {", "k№,", "", "", "}", uint16(9000))
	f.Add("a0: &a0 {x: y}\n", "a№: &a№ {<<: [*a^, *a^]}\n", "nested: [", "*a№,", "]", uint16(9))
	f.Add("list: ", "[", "!!binary YQ==", "]", " # c", uint16(400))
	f.Add("", "- ", "a\n", "#\n #\n", "- b", uint16(9000))
	f.Add("", "%TAG !a№! b\n", "--- [", "!a№!c d,", "]", uint16(3))
	f.Add("text: |\n", " x\n", "any:\n", "- ? 'a'\n  : \"b\"\n", "...\n", uint16(100))
	f.Fuzz(func(t *testing.T, head, first, middle, second, tail string, count uint16) {
		const maxText = 64 << 10 // the longest value of a configuration key
		n := min(int(count), maxText/(1+len(first)+len(second)))
		text := head + numbered(first, n) + middle + numbered(second, n) + tail
		if checkCost(t, text) != nil || n > 4*maxKeys {
			return
		}
		// The library is the reference, except for keys that differ in the text and are equal once decoded.
		var got, want map[string]string
		if strings.Contains(text, "<<") || Unmarshal([]byte(text), &got) != nil || yaml.Unmarshal([]byte(text), &want) != nil {
			return
		}
		if !maps.Equal(got, want) && !strings.Contains(text, "!") {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

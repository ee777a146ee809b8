package textfile

import (
	"fmt"
	"testing"
)

func TestUTF8AndMarkedUTF16AreDecoded(t *testing.T) {
	for data, want := range map[string]string{
		"":                                 "",
		"a":                                "a",
		"\uFEFFö\r\n":                      "ö\r\n",
		"a \uFFFD on purpose":              "a \uFFFD on purpose",
		"\xff\xfe\xf6\x00\x3d\xd8\xbe\xdc": "ö💾",
		"\xfe\xff\x00\xf6\xd8\x3d\xdc\xbe": "ö💾",
	} {
		if got, err := Decode([]byte(data)); err != nil || got != want {
			t.Errorf("%q: got %q, %v, want %q", data, got, err, want)
		}
	}
}

func TestOtherEncodingsAreRefusedWithTheirLine(t *testing.T) {
	for _, tt := range []struct {
		name, data string
		line       int
	}{
		{"Windows-1252", "a\nGr\xf6\xdfe", 2},
		{"Windows-1252 after the mark of UTF-8", "\uFEFFa\n\nGr\xf6\xdfe", 3},
		{"UTF-16 without a mark", "a\x00\n\x00", 1},
		{"big-endian UTF-16 without a mark", "\x00a\x00\n", 1},
		{"truncated UTF-16", "\xff\xfe\n\x00b", 2},
		{"UTF-16 with half a surrogate pair", "\xff\xfe\x3d\xd8a\x00", 1},
		{"UTF-32", "\xff\xfe\x00\x00a\x00\x00\x00", 1},
		{"big-endian UTF-32", "\x00\x00\xfe\xff\x00\x00\x00a", 1},
	} {
		want := fmt.Sprintf("line %d: the text is not UTF-8: save the file again, and choose UTF-8 as its encoding", tt.line)
		if got, err := Decode([]byte(tt.data)); err == nil || err.Error() != want {
			t.Errorf("%s: got %q, %v, want %s", tt.name, got, err, want)
		}
	}
}

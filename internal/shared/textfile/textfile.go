// Package textfile decodes the text files of users, for the client and the daemon.
//
// A file is UTF-8, or UTF-16 with a byte-order mark. No other encoding can be identified, so the package refuses them all, and
// never replaces a character. Its errors quote nothing, because any text may be a secret.
package textfile

import (
	"bytes"
	"fmt"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode returns the text of a file, without its byte-order mark. Line endings stay as they are.
func Decode(data []byte) (string, error) {
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), data)
	if err != nil {
		return "", err
	}
	// Invalid UTF-8 reads as U+FFFD, and the decoder replaces invalid UTF-16 by it. Only valid UTF-8 contains it on purpose.
	// Zero bytes come from UTF-32, from UTF-16 without a mark, or from a binary file.
	isUTF8 := utf8.Valid(data)
	if at := bytes.IndexFunc(text, func(r rune) bool { return r == 0 || r == utf8.RuneError && !isUTF8 }); at >= 0 {
		line := bytes.Count(text[:at], []byte("\n")) + 1
		return "", fmt.Errorf("line %d: the text is not UTF-8: save the file again, and choose UTF-8 as its encoding", line)
	}
	return string(text), nil
}

package document

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// Text converts a file to UTF-8 with \n line endings. It detects UTF-16 and UTF-32 by their byte-order mark, and
// unmarked UTF-16 by its zero bytes. It rejects legacy code pages, which cannot be identified.
func Text(data []byte) (string, error) {
	text, err := decodeText(data)
	if err != nil {
		return "", err
	}
	text = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(strings.TrimPrefix(text, "\uFEFF"))
	text = strings.TrimRight(text, "\x1a") // DOS end-of-file marker
	if at := strings.IndexFunc(text, isControl); at >= 0 {
		r, _ := utf8.DecodeRuneInString(text[at:])
		return "", fmt.Errorf("line %d has the control character %U: is this a text file?", lineAt(text, at), r)
	}
	return text, nil
}

func decodeText(data []byte) (string, error) {
	const badLength = "the file is truncated in the middle of a character"
	switch order := byteOrder(data); {
	case bytes.HasPrefix(data, []byte{0xFF, 0xFE, 0, 0}), bytes.HasPrefix(data, []byte{0, 0, 0xFE, 0xFF}):
		if len(data)%4 != 0 {
			return "", errors.New(badLength)
		}
		runes := make([]rune, len(data)/4)
		for i := range runes {
			runes[i] = rune(order.Uint32(data[4*i:]))
		}
		return string(runes), nil
	case order != nil:
		if len(data)%2 != 0 {
			return "", errors.New(badLength)
		}
		units := make([]uint16, len(data)/2)
		for i := range units {
			units[i] = order.Uint16(data[2*i:])
		}
		return string(utf16.Decode(units)), nil
	case !utf8.Valid(data):
		return "", notUTF8(data)
	}
	return string(data), nil
}

// byteOrder returns the byte order of UTF-16 or UTF-32 data, and nil otherwise.
func byteOrder(data []byte) binary.ByteOrder {
	if len(data) < 2 {
		return nil
	}
	switch first, second := data[0], data[1]; {
	case first == 0xFF && second == 0xFE, first != 0 && second == 0:
		return binary.LittleEndian
	case first == 0xFE && second == 0xFF, first == 0:
		return binary.BigEndian
	}
	return nil
}

// notUTF8 returns an error for the first line that is not UTF-8. It displays the line in the Western Windows code page,
// the most common case, so that the user recognizes it.
func notUTF8(data []byte) error {
	for i, line := range bytes.Split(data, []byte("\n")) {
		if utf8.Valid(line) {
			continue
		}
		var shown strings.Builder
		for line = bytes.TrimSpace(line); len(line) > 0; {
			r, size := utf8.DecodeRune(line)
			if r == utf8.RuneError {
				r = rune(line[0])
			}
			shown.WriteRune(r)
			line = line[size:]
		}
		text := shown.String()
		if match := assignment.FindString(text); match != "" { // any value of an environment file may be a secret
			text = match + "…"
		} else if key, value, isPair := strings.Cut(text, ": "); isPair {
			text = key + ": " + redact(key, value)
		}
		return fmt.Errorf("line %d is not UTF-8 (%s): save the file again, and choose UTF-8 as its encoding", i+1, printable(text))
	}
	return errors.New("the file is not UTF-8: save it again, and choose UTF-8 as its encoding")
}

// printable truncates a line for an error message and drops non-printable characters.
func printable(line string) string {
	line = strings.Map(func(r rune) rune {
		if isControl(r) {
			return -1
		}
		return r
	}, line)
	if runes := []rune(line); len(runes) > 60 {
		return string(runes[:60]) + "…"
	}
	return line
}

// redact hides secret values, because errors end up in logs.
func redact(key, value string) string {
	for _, part := range []string{"pass", "token", "secret"} {
		if strings.Contains(strings.ToLower(key), part) {
			return "…"
		}
	}
	return value
}

func isControl(r rune) bool {
	return r < ' ' && r != '\n' && r != '\t' || r >= 0x7F && r < 0xA0 && r != '\u0085'
}

// lineAt returns the number of the line that has the byte at that offset.
func lineAt(text string, offset int) int { return strings.Count(text[:offset], "\n") + 1 }

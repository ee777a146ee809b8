package runtime

import (
	"bytes"
	"unicode/utf8"
)

// maxLine is the length in bytes at which a typed line is sent without its end.
const maxLine = 4096

// A lineEditor does for an application without a terminal what a terminal's line discipline would, because clients put their own
// terminal into raw mode. No key sends a signal or ends the input.
type lineEditor struct {
	line    []byte
	afterCR bool
}

// edit takes typed keys, and returns the finished input for the application and the echo for the user.
func (e *lineEditor) edit(keys []byte) (input, echo []byte) {
	const ctrlC, ctrlD, ctrlU, del = 0x03, 0x04, 0x15, 0x7f
	const erase = "\b \b"
	for _, key := range keys {
		endsLine := key == '\r' || key == '\n'
		switch {
		case key == '\n' && e.afterCR, key == ctrlD:
		case endsLine:
			e.line = append(e.line, '\n')
			echo = append(echo, "\r\n"...)
		case key == '\b', key == del:
			if _, size := utf8.DecodeLastRune(e.line); size > 0 {
				e.line = e.line[:len(e.line)-size]
				echo = append(echo, erase...)
			}
		case key == ctrlC, key == ctrlU:
			echo = append(echo, bytes.Repeat([]byte(erase), utf8.RuneCount(e.line))...)
			e.line = nil
		default:
			e.line = append(e.line, key)
			echo = append(echo, key)
		}
		e.afterCR = key == '\r'
		if endsLine || len(e.line) >= maxLine {
			input = append(input, e.line...)
			e.line = nil
		}
	}
	return input, echo
}

package yamltext

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"
)

// maxMessage bounds an error message of the library, in characters. Some quote a whole value.
const maxMessage = 200

// largeText admits one large text at a time to Unmarshal, so that concurrent requests do not multiply the memory of its nodes. The
// holder waits for nothing but the CPU. aliasedText does the same for short texts that aliases may expand.
var largeText, aliasedText sync.Mutex

// Unmarshal decodes the first document of a text into the value that into points to. It ignores unknown fields. A text without
// a document changes nothing.
func Unmarshal(text []byte, into any) error {
	const large, huge = 16 << 10, 1 << 20
	switch {
	case len(text) > large:
		largeText.Lock()
		defer largeText.Unlock()
		if len(text) > huge {
			defer runtime.GC() // otherwise the nodes of the next text are allocated beside those of this one
		}
	case bytes.Contains(text, []byte("*")):
		aliasedText.Lock()
		defer aliasedText.Unlock()
	}
	document, err := Parse(text)
	if err != nil || document.IsZero() {
		return err
	}
	return Decode(document, into)
}

// Read is Unmarshal for a stream. It stops reading when the text is too large.
func Read(r io.Reader, into any) error {
	text, err := io.ReadAll(io.LimitReader(r, MaxSize+1))
	if err != nil {
		return err
	}
	return Unmarshal(text, into)
}

// Parse returns the first document of a text, or a zero node if it has none.
func Parse(text []byte) (*yaml.Node, error) {
	for document, err := range Documents(text) {
		return document, err
	}
	return new(yaml.Node), nil
}

// Documents iterates over the documents of a text. It ends after an error, which is a *SyntaxError or names an exceeded limit.
func Documents(text []byte) iter.Seq2[*yaml.Node, error] {
	return func(yield func(*yaml.Node, error) bool) {
		if err := parseEach(text, func(document *yaml.Node) bool { return yield(document, nil) }); err != nil {
			yield(nil, err)
		}
	}
}

// parseEach calls each for the documents of a text, until it returns false.
func parseEach(text []byte, each func(*yaml.Node) bool) error {
	if err := CheckSize(text); err != nil {
		return err
	}
	if err := checkLines(text); err != nil {
		return err
	}
	parser, aliases := yaml.NewDecoder(bytes.NewReader(text)), newExpansion(text)
	for {
		document := new(yaml.Node)
		switch err := decodeWith(parser.Decode, document); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return &SyntaxError{err.Error(), text}
		}
		if err := aliases.check(document, nil, 0); err != nil || !each(document) {
			return err
		}
	}
}

// Decode decodes a node that Parse or Documents has returned, or a part of one.
func Decode(n *yaml.Node, into any) error {
	return decodeWith(make(simplifier).simplify(n).Decode, into)
}

// decodeWith calls a decoder of the library, and turns its list of errors, or its panic, into one short error.
func decodeWith(decode func(any) error, into any) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = errors.New(shorten(fmt.Sprint(cause)))
		}
	}()
	err = decode(into)
	list, isList := errors.AsType[*yaml.TypeError](err)
	switch {
	case err == nil, errors.Is(err, io.EOF):
		return err
	case !isList:
		return errors.New(shorten(strings.TrimPrefix(err.Error(), "yaml: ")))
	case len(list.Errors) > 1:
		return fmt.Errorf("%s (and %d more errors)", shorten(list.Errors[0]), len(list.Errors)-1)
	}
	return errors.New(shorten(list.Errors[0]))
}

func shorten(message string) string {
	if short := fmt.Sprintf("%.*s", maxMessage, message); len(short) < len(message) {
		return short + "…"
	}
	return message
}

// A SyntaxError says that a text is not YAML.
type SyntaxError struct {
	message string
	text    []byte
}

// Error returns the library's message. Its line is where the enclosing value begins.
func (e *SyntaxError) Error() string { return e.message }

// Problem returns the library's message without its line.
func (e *SyntaxError) Problem() string { return linePrefix.ReplaceAllString(e.message, "") }

var linePrefix = regexp.MustCompile(`^line (\d+): `)

// Lines returns the lines between which the mistake is, for a text in UTF-8 whose lines end with \n: from the beginning of the
// enclosing value to where the parser stops. It parses the text again, one byte at a time.
func (e *SyntaxError) Lines() (first, last int) {
	r := bytes.NewReader(e.text)
	parser := yaml.NewDecoder(byteReader{r})
	for decodeWith(parser.Decode, new(yaml.Node)) == nil {
	}
	consumed := bytes.TrimRight(e.text[:len(e.text)-r.Len()], " \n")
	first, last = 1, bytes.Count(consumed, []byte("\n"))+1
	if match := linePrefix.FindStringSubmatch(e.message); match != nil {
		first, _ = strconv.Atoi(match[1]) // the pattern guarantees digits
	}
	return min(max(first, 1), last), last
}

type byteReader struct{ from io.Reader }

func (r byteReader) Read(p []byte) (int, error) { return r.from.Read(p[:min(len(p), 1)]) }

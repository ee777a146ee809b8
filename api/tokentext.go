package api

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"unicode"
)

// tokenText returns the text of a join token or a certificate add token: standard base64 of its JSON.
func tokenText(token any) string {
	data, err := json.Marshal(token)
	if err != nil {
		return "" // cannot happen: strings and a time can always be encoded
	}
	return base64.StdEncoding.EncodeToString(data)
}

// BareToken returns the characters that carry a token's value. It drops the heading that the client prints above a token,
// white space, invisible characters, quotes, the markers of quoted mail and of continued lines, a final full stop, and the
// padding, which a double click does not select.
func BareToken(text string) string {
	if _, rest, hasHeading := strings.Cut(text, " token:"); hasHeading {
		text = rest
	}
	text = strings.Map(func(r rune) rune {
		if unicode.In(r, unicode.White_Space, unicode.Cf, unicode.Quotation_Mark) || strings.ContainsRune("`<>\\=", r) {
			return -1
		}
		return r
	}, text)
	return strings.TrimSuffix(text, ".")
}

// decodeToken decodes the result of BareToken. A last character that makes no whole byte is ignored, as in a truncated token.
func decodeToken(bare string) ([]byte, error) {
	if len(bare)%4 == 1 {
		bare = bare[:len(bare)-1]
	}
	return base64.RawStdEncoding.DecodeString(bare)
}

// IsTokenTruncated reports whether text is the beginning of a token, so that the lines that follow it may complete it.
func IsTokenTruncated(text string) bool {
	if len(text) > MaxJoinToken || strings.TrimSpace(text) == "" {
		return false
	}
	bare := BareToken(text)
	const beginning = "eyJ" // of every JSON object with a key in lower case
	if strings.HasPrefix(beginning, bare) {
		return true
	}
	data, err := decodeToken(bare)
	if err != nil || !strings.HasPrefix(bare, beginning) {
		return false
	}
	return errors.Is(json.NewDecoder(bytes.NewReader(data)).Decode(new(json.RawMessage)), io.ErrUnexpectedEOF)
}

// isTokenEnd reports whether the result of BareToken is the end of a token without its beginning.
func isTokenEnd(bare string) bool {
	for skipped := range min(4, len(bare)) { // the cut may be within a group of four characters
		if data, err := decodeToken(bare[skipped:]); err == nil && bytes.HasSuffix(data, []byte(`"}`)) {
			return true
		}
	}
	return false
}

// readTokenText reads a text that tokenText made; words name the kind of token in errors. It fails with TokenMalformed.
func readTokenText(text, words string, token any) *Error {
	if len(text) > MaxJoinToken {
		return Errorf(TokenMalformed, "Invalid %s: longer than %d bytes", words, MaxJoinToken)
	}
	bare := BareToken(text)
	data, err := decodeToken(bare)
	switch {
	case err != nil:
		return Errorf(TokenMalformed, "Invalid %s: not base64", words)
	case json.Unmarshal(data, token) == nil:
		return nil
	case IsTokenTruncated(bare):
		return Errorf(TokenMalformed, "Invalid %s: it is cut off after %d characters", words, len(bare))
	case !bytes.HasPrefix(data, []byte("{")) && isTokenEnd(bare):
		return Errorf(TokenMalformed, "Invalid %s: its beginning is cut off", words)
	}
	return Errorf(TokenMalformed, "Invalid %s: malformed JSON object", words)
}

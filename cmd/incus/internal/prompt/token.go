package prompt

import (
	"context"
	"fmt"

	"incusd/api"
)

// maxTokenLines is enough for the longest token, wrapped at 72 columns.
const maxTokenLines = 1000

// Token is Line for an answer that may be a token. A mail program may have wrapped the token, so Token also reads the lines that
// continue it.
func (p *Prompter) Token(ctx context.Context, question string) (string, error) {
	text, err := p.Line(ctx, question)
	if err != nil {
		return "", err
	}
	for lines := 1; lines < maxTokenLines && api.IsTokenTruncated(text); lines++ {
		next, ok := p.peekContinuation(ctx)
		if !ok {
			return text, nil
		}
		if api.BareToken(text) != "" && beginsToken(next) { // a second attempt
			if !p.IsTerminal() {
				return text, nil // the attempt answers the repeated question
			}
			text = ""
		}
		if _, err := p.Line(ctx, ""); err != nil {
			return "", err
		}
		text += next + "\n"
	}
	if beginsToken(text) {
		p.skipEndOfPaste(ctx)
	}
	return text, nil
}

func beginsToken(text string) bool {
	const long = 8 // a shorter beginning could also be a part of the middle
	bare := api.BareToken(text)
	return len(bare) >= long && api.IsTokenTruncated(bare[:long])
}

// peekContinuation returns the next line if it continues a token that is incomplete so far. An empty line does so only within a paste,
// where a carriage return causes one. After a pause, it says that there is no more.
func (p *Prompter) peekContinuation(ctx context.Context) (line string, ok bool) {
	line, ok = p.PeekAhead(ctx)
	if !ok && p.IsTerminal() {
		// The last line of a paste is on the screen, but arrives only with the Enter key.
		fmt.Fprint(p.Out, "\nThe token is cut off so far. Paste the rest, if there is more, and press Enter: ")
		line, ok = p.peek(ctx)
		if ok && line == "" {
			_, _ = p.Line(ctx, "") // the line has arrived, so this cannot fail
			return "", false
		}
	}
	_, isAnswer := ParseYesNo(line, false)
	return line, ok && (line == "" || !isAnswer)
}

// skipEndOfPaste consumes the lines after a whole token that have only its padding or a closing quote, so that they do not answer
// the next question. On a terminal it also consumes empty lines.
func (p *Prompter) skipEndOfPaste(ctx context.Context) {
	for {
		line, ok := p.PeekAhead(ctx)
		if !ok || api.BareToken(line) != "" || line == "" && !p.IsTerminal() {
			return
		}
		if _, err := p.Line(ctx, ""); err != nil {
			return
		}
	}
}

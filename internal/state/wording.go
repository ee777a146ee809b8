package state

import (
	"regexp"
	"strings"
	"sync"

	"incusd/api"
)

// Before featureReasonOnly, the text of a rejection is stored in the request table, where its length decides which requests
// are evicted. Members that stored different texts could disagree on whether a resent command is a duplicate. The commands
// therefore keep the texts of command versions 1 to 3, and reword translates them where they leave the package. A rejection
// that only a later version can produce needs no translation: change its text in place.

// reword returns a copy of a rejection with the current message and hint; nil for nil.
func reword(err *api.Error) *api.Error {
	if err == nil {
		return nil
	}
	c := *err
	c.Message = rewordText(c.Message)
	c.Hint = rewordText(c.Hint)
	return &c
}

// rewordError is reword for the result of a check outside Apply.
func rewordError(err error) error {
	if err == nil {
		return nil
	}
	return reword(api.AsError(err))
}

var formatVerb = regexp.MustCompile(`%[.0-9]*[dqsv]`)

// A translation is a row of rewordings, split into the literal text around the verbs.
type translation struct{ released, current []string }

var translations = sync.OnceValue(func() (all []translation) {
	for _, r := range rewordings {
		all = append(all, translation{formatVerb.Split(r.released, -1), formatVerb.Split(r.current, -1)})
	}
	return all
})

func rewordText(text string) string {
	for _, t := range translations() {
		if args, ok := formatArgs(text, t.released); ok {
			var out strings.Builder
			for n, arg := range append(args, "") {
				out.WriteString(t.current[n] + arg)
			}
			return out.String()
		}
	}
	return text
}

// formatArgs returns the parts of text between the literals, if it consists of them from its start to its end.
func formatArgs(text string, literals []string) (args []string, ok bool) {
	last := len(literals) - 1
	if last == 0 {
		return nil, text == literals[0]
	}
	text, ok = strings.CutPrefix(text, literals[0])
	if !ok {
		return nil, false
	}
	text, ok = strings.CutSuffix(text, literals[last])
	if !ok {
		return nil, false
	}
	for _, literal := range literals[1:last] {
		var arg string
		arg, text, ok = strings.Cut(text, literal)
		if !ok {
			return nil, false
		}
		args = append(args, arg)
	}
	return append(args, text), true
}

// reworded returns current, or released while an older member is in the cluster. It is for a change that rewordings
// cannot express, such as a part of a text, or a text that depends on the state.
func (tx *readTx) reworded(released, current string) string {
	if tx.has(featureIncusMessages) {
		return current
	}
	return released
}

// entityExists rejects a name that another entity of e's kind has.
func (tx *readTx) entityExists(e *Entity, name string) error {
	if e.Kind == EntityVolume && tx.has(featureIncusMessages) {
		return api.Errorf(api.Conflict, "Volume by that name already exists: %s", name)
	}
	return api.Errorf(api.Conflict, "%s %q already exists", e.kindTitle(), name)
}

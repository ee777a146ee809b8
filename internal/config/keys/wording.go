package keys

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
)

// A Wording selects the error texts of the common types. The texts differ between kinds of objects, as those of Incus
// do, and clients may match them.
type Wording int

// The wordings. ForInstance also applies to profiles, devices and projects.
const (
	ForInstance Wording = iota
	ForServer
	ForStorage
	ForNetwork
)

// Check is Parse with the error in a wording. It accepts the empty value, which unsets a key.
func (t Type) Check(value string, w Wording) (canonical string, err error) {
	if value == "" {
		return "", nil
	}
	canonical, err = t.Parse(value)
	if texts, ok := errors.AsType[wordedError](err); ok {
		return "", errors.New(cmp.Or(texts[w], texts.Error()))
	}
	return canonical, err
}

// A wordedError has its text in each Wording. An empty text stands for that of ForInstance.
type wordedError [ForNetwork + 1]string

func (e wordedError) Error() string { return e[ForInstance] }

func notBool(value string) error {
	return wordedError{
		ForInstance: fmt.Sprintf("Invalid value for a boolean %q", value),
		ForServer:   "invalid boolean",
		ForStorage:  fmt.Sprintf("%q is not a boolean", value),
		ForNetwork:  fmt.Sprintf("%q is not a boolean", value),
	}
}

func notInteger(value string) wordedError {
	return wordedError{ForInstance: fmt.Sprintf("Invalid value for an integer %q", value), ForServer: "invalid integer"}
}

func notCount(value string) error {
	return wordedError{
		ForInstance: fmt.Sprintf("Invalid value for an integer %q: must be at least 0", value),
		ForStorage:  fmt.Sprintf("%q is not a whole number", value),
	}
}

func notBetween(value string, isInteger bool, low, high int64) error {
	e := notInteger(value)
	if isInteger {
		e[ForInstance] = fmt.Sprintf("Invalid value for a limit %q. Must be between %d and %d", value, low, high)
		e[ForServer] = fmt.Sprintf("Value must be between %d and %d", low, high)
	}
	e[ForNetwork] = fmt.Sprintf("%q is not a number from %d to %d", value, low, high)
	return e
}

func notOneOf(value string, allowed []string) error {
	list := strings.Join(allowed, ", ")
	return wordedError{
		ForInstance: fmt.Sprintf("Invalid value %q (not one of %v)", value, allowed),
		ForServer:   "Value must be one of " + list,
		ForStorage:  fmt.Sprintf("%q is not one of %s", value, list),
		ForNetwork:  fmt.Sprintf("%q is not supported; use %s", value, list),
	}
}

package keys

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"incusd/api"
)

// A Kind classifies a Type for GET /1.0/metadata/configuration.
type Kind string

// Kinds of values.
const (
	KindString  Kind = "string"
	KindBool    Kind = "bool"
	KindInteger Kind = "integer"
)

// A Format is a syntax of values for which a form has a special field.
type Format string

// Formats of values.
const (
	FormatSize      Format = "size"
	FormatMemory    Format = "memory" // a size or a percentage
	FormatDuration  Format = "duration"
	FormatExpiry    Format = "expiry"
	FormatSchedule  Format = "schedule"
	FormatRetention Format = "retention"
	FormatLines     Format = "lines"
)

// A Type is the set of values that a key accepts.
type Type struct {
	Kind Kind
	// Values describes the set in Markdown, unless it has all values of the Kind. Text in backquotes is a valid value.
	Values string
	// Choices has the canonical values if they are a fixed set.
	Choices []string
	// Format is empty for a plain line of text.
	Format Format
	// Unit is the unit of an integer that counts time, and otherwise 0.
	Unit time.Duration
	// Parse validates a value that is not empty, and returns its canonical form, such as "true" for "Yes".
	Parse func(value string) (canonical string, err error)
}

// String returns the type's Kind.
func (t Type) String() string { return string(t.Kind) }

// Description returns Values, or the name of the Kind.
func (t Type) Description() string {
	if t.Kind == KindBool {
		return cmp.Or(t.Values, "boolean")
	}
	return cmp.Or(t.Values, string(t.Kind))
}

// As returns the type with another description of its values. It has no Choices, because the description may leave some out.
func (t Type) As(values string) Type {
	t.Values = values
	t.Choices = nil
	return t
}

// In returns the type with a format.
func (t Type) In(format Format) Type {
	t.Format = format
	return t
}

// Accepts reports whether a value is valid.
func (t Type) Accepts(value string) bool {
	_, err := t.Parse(value)
	return err == nil
}

// Parsed returns a type of strings that have a canonical form.
func Parsed(values string, parse func(value string) (string, error)) Type {
	return Type{Kind: KindString, Values: values, Parse: parse}
}

// Checked returns a type of strings that are canonical as they are given.
func Checked(values string, check func(value string) error) Type {
	return Parsed(values, func(value string) (string, error) { return value, check(value) })
}

// Matching returns the type of the strings that match a regular expression. errorFormat has one verb, for the value.
func Matching(values, pattern, errorFormat string) Type {
	re := regexp.MustCompile(pattern)
	return Checked(values, func(value string) error {
		if !re.MatchString(value) {
			return fmt.Errorf(errorFormat, value)
		}
		return nil
	})
}

// String accepts every value.
var String = Checked("", func(string) error { return nil })

// Bool accepts the spellings of api.ParseBool.
var Bool = Type{Kind: KindBool, Choices: []string{"true", "false"}, Parse: func(value string) (string, error) {
	on, ok := api.ParseBool(value)
	if !ok {
		return "", notBool(value)
	}
	return strconv.FormatBool(on), nil
}}

// IntegerWhere accepts the signed integers of 64 bits that pass a check.
func IntegerWhere(values string, check func(n int64, value string) error) Type {
	return Type{Kind: KindInteger, Values: values, Parse: func(value string) (string, error) {
		n, err := strconv.ParseInt(value, 10, 64)
		if err != nil {
			return "", notInteger(value)
		}
		return value, check(n, value)
	}}
}

// Integer accepts signed integers of 64 bits.
var Integer = IntegerWhere("", func(int64, string) error { return nil })

// Count accepts unsigned integers of 32 bits.
var Count = Type{Kind: KindInteger, Values: "integer ≥ 0", Parse: func(value string) (string, error) {
	if _, err := strconv.ParseUint(value, 10, 32); err != nil {
		return "", notCount(value)
	}
	return value, nil
}}

// Between accepts the integers from low to high.
func Between(low, high int64) Type {
	return Type{Kind: KindInteger, Values: fmt.Sprintf("`%d` to `%d`", low, high), Parse: func(value string) (string, error) {
		if n, err := strconv.ParseInt(value, 10, 64); err != nil || n < low || n > high {
			return "", notBetween(value, err == nil, low, high)
		}
		return value, nil
	}}
}

// Expiry accepts the time spans of api.Expiry.
var Expiry = Checked("time span", func(value string) error {
	_, err := api.Expiry(value, time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC))
	return err
}).In(FormatExpiry)

// OneOf accepts the given values.
func OneOf(allowed ...string) Type {
	t := Checked("`"+strings.Join(allowed, "`, `")+"`", func(value string) error {
		if !slices.Contains(allowed, value) {
			return notOneOf(value, allowed)
		}
		return nil
	})
	t.Choices = allowed
	return t
}

// Either accepts the values of two types.
func Either(a, b Type) Type {
	t := Checked(a.Description()+", or "+b.Description(), func(value string) error {
		if !a.Accepts(value) && !b.Accepts(value) {
			return fmt.Errorf("%q isn't a valid value", value)
		}
		return nil
	})
	if a.Choices != nil && b.Choices != nil {
		t.Choices = slices.Concat(a.Choices, b.Choices)
	}
	return t
}

// List accepts a comma-separated list, and skips empty elements. The canonical form has no white space.
func List(values string, element Type) Type {
	return Parsed(values, func(value string) (string, error) {
		parts := api.ParseList(value)
		for i, part := range parts {
			canonical, err := element.Parse(part)
			if err != nil {
				return "", err
			}
			parts[i] = canonical
		}
		return strings.Join(parts, ","), nil
	})
}

// StrictList accepts a comma-separated list without empty elements.
func StrictList(values string, element Type) Type {
	return Checked(values, func(value string) error {
		for part := range strings.SplitSeq(value, ",") {
			part = strings.TrimSpace(part)
			if part == "" {
				return fmt.Errorf("Invalid value %q: the list has an empty element", value)
			}
			if _, err := element.Parse(part); err != nil {
				return err
			}
		}
		return nil
	})
}

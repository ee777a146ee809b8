package filter

import (
	"cmp"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"incusd/internal/shared/bounded"
)

// Match reports whether obj satisfies the filter. obj is a struct of the protocol or a pointer to one. Match fails with
// api.BadRequest if obj does not have a field, or if the field has a type or value that cannot be compared with that of
// the clause.
func (f *Filter) Match(obj any) (bool, error) {
	match := true
	for i := range f.clauses {
		c := &f.clauses[i]
		// Every clause is evaluated, so that a mistake is reported whatever the data are.
		this, err := c.match(lookup(reflect.ValueOf(obj), c.field))
		if err != nil {
			return false, err
		}
		this = this != c.not
		if c.or {
			match = match || this
		} else {
			match = match && this
		}
	}
	return match, nil
}

// MayMatch reports whether an object with this value in a string field can satisfy the filter, whatever its other fields
// are. It lets a caller skip building objects that Match would reject.
func (f *Filter) MayMatch(field, value string) bool {
	match := true
	for i := range f.clauses {
		c, this := &f.clauses[i], true
		if c.field == field {
			matches, err := c.matchString(value)
			this = err != nil || matches != c.not
		}
		if c.or {
			match = match || this
		} else {
			match = match && this
		}
	}
	return match
}

func (c *clause) match(v reflect.Value) (bool, error) {
	switch v.Kind() {
	case reflect.String:
		return c.matchString(v.String())
	case reflect.Bool:
		return c.matchBool(v.Bool())
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		want, err := strconv.ParseInt(c.value, 10, 64)
		if err != nil {
			return false, c.unparsable(err)
		}
		return c.compare(cmp.Compare(v.Int(), want)), nil
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		want, err := strconv.ParseUint(c.value, 10, 64)
		if err != nil {
			return false, c.unparsable(err)
		}
		return c.compare(cmp.Compare(v.Uint(), want)), nil
	case reflect.Slice:
		return c.matchSlice(v)
	}
	return false, invalidEvaluation("Invalid type %q for field %q", v.Kind().String(), c.field)
}

func (c *clause) unparsable(err error) error {
	return invalidEvaluation("Failed to parse value: %v", err)
}

// equality refuses operators that need an order, for types that have none.
func (c *clause) equality() error {
	if c.op != equal && c.op != notEqual {
		return invalidEvaluation("Invalid operator %q for field %q", c.op, c.field)
	}
	return nil
}

// compare returns what the clause says to an order, which is a result of cmp.Compare.
func (c *clause) compare(order int) bool {
	switch c.op {
	case equal:
		return order == 0
	case notEqual:
		return order != 0
	case greater:
		return order > 0
	case less:
		return order < 0
	case greaterEqual:
		return order >= 0
	default:
		return order <= 0
	}
}

func (c *clause) matchString(s string) (bool, error) {
	if err := c.equality(); err != nil {
		return false, err
	}
	if c.patternErr != nil {
		return false, invalid("%v", c.patternErr)
	}
	return c.equals(s) == (c.op == equal), nil
}

// equals compares a string with the pattern or the list of the clause, whatever its operator is.
func (c *clause) equals(s string) bool {
	if c.pattern != nil {
		return c.pattern.MatchString(s)
	}
	return slices.ContainsFunc(c.list, func(want string) bool { return strings.EqualFold(s, want) })
}

func (c *clause) matchBool(b bool) (bool, error) {
	if err := c.equality(); err != nil {
		return false, err
	}
	want, err := strconv.ParseBool(c.value)
	if err != nil {
		return false, c.unparsable(err)
	}
	return (b == want) == (c.op == equal), nil
}

// matchSlice compares a list of strings with a list in JSON, or else looks whether one of its strings matches the value.
func (c *clause) matchSlice(v reflect.Value) (bool, error) {
	if kind := v.Type().Elem().Kind(); kind != reflect.String {
		return false, invalidEvaluation("Invalid slice type %q for field %q", kind, c.field)
	}
	if err := c.equality(); err != nil {
		return false, err
	}
	var want []string
	if bounded.Unmarshal([]byte(c.value), &want, bounded.Small) != nil {
		return c.matchOneOf(v)
	}
	same := v.Len() == len(want)
	for i := 0; same && i < len(want); i++ {
		same = v.Index(i).String() == want[i]
	}
	return same == (c.op == equal), nil
}

// matchOneOf reports whether one string of a list equals the value. For the operator ne, none may.
func (c *clause) matchOneOf(v reflect.Value) (bool, error) {
	if c.patternErr != nil {
		return false, invalid("%v", c.patternErr)
	}
	found := false
	for i := 0; !found && i < v.Len(); i++ {
		found = c.equals(v.Index(i).String())
	}
	return found == (c.op == equal), nil
}

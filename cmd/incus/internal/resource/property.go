package resource

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/cmd/incus/internal/jsonfield"
)

// A property is a resource field other than its configuration, such as the description. get, set and unset address it
// by its JSON name.

// getProperty formats a field of object. Lists are formatted as in Incus.
func getProperty(object any, noun, name, key string) (string, error) {
	field := jsonfield.Lookup(reflect.ValueOf(object).Elem(), key)
	if !field.IsValid() {
		return "", unknownPropertyError(object, noun, name, key)
	}
	return fmt.Sprint(field.Interface()), nil
}

// setProperty sets a writable string, list or time field. List items are separated by commas.
func setProperty(writable any, noun, name, key, value string) error {
	switch field := jsonfield.Lookup(reflect.ValueOf(writable).Elem(), key); {
	case !field.IsValid():
	case field.Kind() == reflect.String:
		field.SetString(value)
		return nil
	case field.Type() == reflect.TypeFor[[]string]():
		field.Set(reflect.ValueOf(strings.FieldsFunc(value, func(r rune) bool { return r == ',' })))
		return nil
	case field.Type() == reflect.TypeFor[time.Time]():
		var t time.Time
		if value != "" && t.UnmarshalText([]byte(value)) != nil {
			return api.Errorf(api.BadRequest, "Invalid time %q for the property %q", value, key).WithHint("write it like this: 2030-12-31T00:00:00Z")
		}
		field.Set(reflect.ValueOf(t))
		return nil
	}
	return unknownPropertyError(writable, noun, name, key)
}

// properties returns the names of a type's properties.
func properties[T any]() []string { return propertiesOf(reflect.TypeFor[T]()) }

func propertiesOf(t reflect.Type) []string {
	names := slices.DeleteFunc(jsonfield.Names(t), func(name string) bool { return name == "config" || name == "devices" })
	slices.Sort(names)
	return names
}

func unknownPropertyError(object any, noun, name, key string) error {
	return api.Errorf(api.BadRequest, "The property %q does not exist on the %s %q", key, noun, name).
		WithHint("valid values: %s", strings.Join(propertiesOf(reflect.TypeOf(object).Elem()), ", "))
}

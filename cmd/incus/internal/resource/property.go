package resource

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"incusd/api"
	"incusd/cmd/incus/internal/jsonfield"
)

// A property is a field of an object beside its configuration, such as its description. The commands get, set and unset
// know it by its name on the wire.

// getProperty returns a field of an object as text. Lists are written as in Incus.
func getProperty(object any, noun, name, key string) (string, error) {
	field := jsonfield.Lookup(reflect.ValueOf(object).Elem(), key)
	if !field.IsValid() {
		return "", unknownPropertyError(object, noun, name, key)
	}
	return fmt.Sprint(field.Interface()), nil
}

// setProperty changes a text or a list in the writable part of an object. The items of a list are separated by commas.
func setProperty(writable any, noun, name, key, value string) error {
	switch field := jsonfield.Lookup(reflect.ValueOf(writable).Elem(), key); {
	case !field.IsValid():
	case field.Kind() == reflect.String:
		field.SetString(value)
		return nil
	case field.Type() == reflect.TypeFor[[]string]():
		field.Set(reflect.ValueOf(strings.FieldsFunc(value, func(r rune) bool { return r == ',' })))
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
		WithHint("those that there are: %s", strings.Join(propertiesOf(reflect.TypeOf(object).Elem()), ", "))
}

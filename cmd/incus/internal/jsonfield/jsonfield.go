// Package jsonfield finds struct fields by their JSON names.
package jsonfield

import (
	"reflect"
	"strings"
)

// Lookup returns the field of a struct, or of one embedded in it, with this name on the wire.
func Lookup(v reflect.Value, key string) reflect.Value {
	for _, field := range reflect.VisibleFields(v.Type()) {
		if jsonName(field) == key {
			return v.FieldByIndex(field.Index)
		}
	}
	return reflect.Value{}
}

// jsonName returns the name of a field on the wire; "" for a struct that is embedded.
func jsonName(field reflect.StructField) string {
	name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
	return name
}

// Names returns the names of a struct's fields on the wire, also of those embedded in it.
func Names(t reflect.Type) []string {
	var names []string
	for _, field := range reflect.VisibleFields(t) {
		if name := jsonName(field); name != "" {
			names = append(names, name)
		}
	}
	return names
}

// Package jsonfield finds struct fields by their JSON names.
package jsonfield

import (
	"reflect"
	"strings"
)

// Lookup returns the field of the struct v with that JSON name, including promoted fields, or the zero Value.
func Lookup(v reflect.Value, key string) reflect.Value {
	for _, field := range reflect.VisibleFields(v.Type()) {
		if jsonName(field) == key {
			return v.FieldByIndex(field.Index)
		}
	}
	return reflect.Value{}
}

// jsonName returns the JSON name of a field, or "" for an embedded struct.
func jsonName(field reflect.StructField) string {
	name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
	return name
}

// Names returns the JSON names of a struct's fields, including promoted fields.
func Names(t reflect.Type) []string {
	var names []string
	for _, field := range reflect.VisibleFields(t) {
		if name := jsonName(field); name != "" {
			names = append(names, name)
		}
	}
	return names
}

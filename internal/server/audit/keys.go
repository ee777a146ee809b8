package audit

import (
	"reflect"
	"slices"
	"strings"
)

// changedKeys returns the sorted names of what differs between two structs of one type.
func changedKeys(before, after any) []string {
	was, is := flatten(before), flatten(after)
	var keys []string
	for key, value := range is {
		if !reflect.DeepEqual(was[key], value) {
			keys = append(keys, key)
		}
	}
	for key := range was {
		if _, stays := is[key]; !stays {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// flatten returns all that is set in a struct, by the names that users know: fields as JSON calls them, keys of the
// configuration as they are, and those of other maps behind the name of their field.
func flatten(object any) map[string]any {
	flat := make(map[string]any)
	set := func(key string, v reflect.Value) {
		v = reflect.Indirect(v)
		if v.IsValid() && !v.IsZero() && (v.Kind() != reflect.Slice || v.Len() > 0) {
			flat[key] = v.Interface()
		}
	}
	v := reflect.Indirect(reflect.ValueOf(object))
	for _, field := range reflect.VisibleFields(v.Type()) {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		switch value := v.FieldByIndex(field.Index); {
		case name == "" || name == "-":
		case value.Kind() == reflect.Map:
			for key, item := range value.Seq2() {
				set(strings.TrimPrefix(name+"."+key.String(), "config."), item)
			}
		default:
			set(name, value)
		}
	}
	return flat
}

package audit

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/schema"
)

// redacted stands for the value of a device's option that may be secret.
const redacted = "[redacted]"

// changes returns the sorted names of what differs between two structs of one type, and the former values that are not secret.
func changes(before, after any) (keys []string, former map[string]string) {
	was, is := flatten(before), flatten(after)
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
	former = make(map[string]string)
	for _, key := range keys {
		if !schema.MayBeSecret(key) {
			former[key] = formatValue(was[key])
		}
	}
	return keys, former
}

// formatValue returns the text of a value from flatten; "" for nil.
func formatValue(value any) string {
	switch value := value.(type) {
	case nil:
		return ""
	case string:
		return value
	case []string:
		return strings.Join(value, ",")
	case api.ConfigMap: // a device
		var options []string
		for _, name := range slices.Sorted(maps.Keys(value)) {
			if schema.MayBeSecret(name) {
				options = append(options, name+"="+redacted)
			} else {
				options = append(options, name+"="+value[name])
			}
		}
		return strings.Join(options, " ")
	}
	text, _ := json.Marshal(value) // it is part of an object of the protocol
	return string(text)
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

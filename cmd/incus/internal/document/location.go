package document

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"incusd/internal/shared/spelling"
)

// A location is the position of a value: under a key of its parent, or in a list there.
type location struct {
	t      reflect.Type
	key    string // "" at the root
	inList bool
	parent *location
}

// child returns the location of the value with that key.
func (p *location) child(key string) *location { return &location{key: key, parent: p} }

func (p *location) name() string {
	switch {
	case p.key == "":
		return "the file"
	case p.inList:
		return fmt.Sprintf("each entry of %q", p.key)
	}
	return fmt.Sprintf("%q", p.key)
}

// isFreeText reports whether the value is free text, in which any character is intentional.
func (p *location) isFreeText() bool {
	prefix, _, _ := strings.Cut(p.key, ".")
	return slices.Contains([]string{"description", "user", "environment", "image"}, prefix)
}

// root returns the location of the whole document.
func (p *location) root() *location {
	for p.parent != nil {
		p = p.parent
	}
	return p
}

// Configuration and device keys that cannot be recognized by a dot.
var (
	configKeys = []string{"source", "size", "parent", "mtu", "vlan", "gvrp", "restricted"}
	deviceKeys = []string{"path", "pool", "nictype", "network", "parent", "hwaddr", "source", "type"}
)

func isConfigKey(key string) bool {
	return strings.Contains(key, ".") || slices.Contains(configKeys, key)
}

// misplaced returns a hint for a key that this object does not have.
func (p *location) misplaced(key string, value *yaml.Node) string {
	fields := fieldsOf(p.t)
	_, hasConfig := fields["config"]
	_, hasDevices := fields["devices"]
	_, topHasConfig := fieldsOf(p.root().t)["config"]
	near := spelling.Nearest(printable(key), slices.Sorted(maps.Keys(fields)))
	home := ""
	switch {
	case hasConfig && isConfigKey(key):
		home = `under "config"`
	case near != "":
		return fmt.Sprintf("unknown key %q (did you mean %q?)", key, near)
	case hasDevices && value.Kind == yaml.MappingNode:
		home = `under "devices"`
	case hasDevices && slices.Contains(deviceKeys, key):
		home = `to a device, under "devices"`
	case topHasConfig && strings.Contains(key, "."):
		home = `under "config" at the top`
	default:
		home = p.home(key)
	}
	if home == "" {
		return fmt.Sprintf("unknown key %q", key)
	}
	return fmt.Sprintf("%q belongs %s", key, home)
}

// home finds the only other object that has the key: an ancestor, or a top-level section.
func (p *location) home(key string) string {
	for up := p.parent; up != nil; up = up.parent {
		if up.t != nil && fieldsOf(up.t)[key] != nil {
			return up.where()
		}
	}
	var homes []string
	for _, section := range slices.Sorted(maps.Keys(fieldsOf(p.root().t))) {
		t := fieldsOf(p.root().t)[section]
		for t.Kind() == reflect.Pointer {
			t = t.Elem()
		}
		if t.Kind() == reflect.Struct && fieldsOf(t)[key] != nil {
			return fmt.Sprintf("under %q", section)
		}
		if t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Struct && fieldsOf(t.Elem())[key] != nil {
			homes = append(homes, fmt.Sprintf("to an entry of %q", section))
		}
	}
	if len(homes) != 1 {
		return ""
	}
	return homes[0]
}

func (p *location) where() string {
	switch {
	case p.key == "":
		return "at the top"
	case p.inList:
		return fmt.Sprintf("to an entry of %q", p.key)
	}
	return fmt.Sprintf("under %q", p.key)
}

// beside returns a hint for a key in a configuration map that belongs to an enclosing object, or "".
func (p *location) beside(key string, value *yaml.Node) string {
	if p.key != "config" || isConfigKey(key) {
		return ""
	}
	if fieldsOf(p.parent.t)[key] != nil && p.parent.key != "" {
		return `beside "config", and not under it`
	}
	if value.Kind != yaml.ScalarNode {
		return p.home(key)
	}
	return ""
}

// fieldsOf returns the YAML keys of a struct with their types. It is empty for other types and for structs encoded as a
// scalar, such as a time.
func fieldsOf(t reflect.Type) map[string]reflect.Type {
	fields := map[string]reflect.Type{}
	if t == nil || t.Kind() != reflect.Struct {
		return fields
	}
	for i := range t.NumField() {
		field := t.Field(i)
		name, options, _ := strings.Cut(field.Tag.Get("yaml"), ",")
		switch {
		case name == "-" || !field.IsExported() && !field.Anonymous:
		case strings.Contains(options, "inline"):
			maps.Copy(fields, fieldsOf(field.Type))
		case name == "":
			fields[strings.ToLower(field.Name)] = field.Type
		default:
			fields[name] = field.Type
		}
	}
	return fields
}

// isConfig reports whether t is a configuration map with string values.
func isConfig(t reflect.Type) bool {
	return t.Kind() == reflect.Map && t.Elem().Kind() == reflect.String
}

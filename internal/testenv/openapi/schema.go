package openapi

import (
	"cmp"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"incusd/api"
)

type schema struct {
	Ref         string             `yaml:"$ref,omitempty"`
	Description string             `yaml:"description,omitempty"`
	Type        string             `yaml:"type,omitempty"`
	Format      string             `yaml:"format,omitempty"`
	Nullable    bool               `yaml:"nullable,omitempty"`
	Enum        []string           `yaml:"enum,omitempty,flow"`
	Items       *schema            `yaml:"items,omitempty"`
	Required    []string           `yaml:"required,omitempty,flow"`
	Properties  map[string]*schema `yaml:"properties,omitempty"`
	Values      *schema            `yaml:"additionalProperties,omitempty"`
	AllOf       []*schema          `yaml:"allOf,omitempty"`
	AnyOf       []*schema          `yaml:"anyOf,omitempty"`
}

func scalar(kind string) *schema { return &schema{Type: kind} }

func ref(name string) *schema { return &schema{Ref: "#/components/schemas/" + name} }

// anyOf combines the alternatives that are not nil. It is not oneOf, because an empty list matches several.
func anyOf(all ...*schema) *schema {
	all = slices.DeleteFunc(all, func(s *schema) bool { return s == nil })
	if len(all) == 1 {
		return all[0]
	}
	return &schema{AnyOf: all}
}

// schemas derives schemas from Go types by the rules of encoding/json.
type schemas struct {
	// named has the structs of package api that were used so far.
	named map[string]*schema
	// comments has the doc comments of package api, by "Type" and "Type.Field".
	comments map[string]string
	// inRequest has the types that occur in a request body, where every property is optional.
	inRequest map[reflect.Type]bool
}

func newSchemas(apiDir string, described map[string]endpoint) (*schemas, error) {
	comments, err := readComments(apiDir)
	s := &schemas{named: map[string]*schema{}, comments: comments, inRequest: map[reflect.Type]bool{}}
	s.markRequest(reflect.TypeFor[api.InstanceExecControl]())
	for _, e := range described {
		for _, b := range e.bodies {
			if b.goType != nil {
				s.markRequest(b.goType)
			}
		}
	}
	return s, err
}

func (s *schemas) markRequest(t reflect.Type) {
	if s.inRequest[t] {
		return
	}
	s.inRequest[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		s.markRequest(t.Elem())
	case reflect.Struct:
		for _, f := range jsonFields(t) {
			s.markRequest(f.goType)
		}
	}
}

// of returns the schema of t. It panics for a type whose JSON form it cannot derive.
func (s *schemas) of(t reflect.Type) *schema {
	switch t {
	case reflect.TypeFor[time.Time]():
		return &schema{Type: "string", Format: "date-time"}
	case reflect.TypeFor[api.ConfigMap]():
		return &schema{Type: "object", Values: scalar("string")}
	case reflect.TypeFor[json.RawMessage](), reflect.TypeFor[any]():
		return &schema{Nullable: true}
	}
	if t.Kind() != reflect.Pointer && reflect.PointerTo(t).Implements(reflect.TypeFor[json.Marshaler]()) {
		panic(fmt.Sprintf("openapi: %s has its own JSON encoding", t))
	}
	switch t.Kind() {
	case reflect.String:
		return scalar("string")
	case reflect.Bool:
		return scalar("boolean")
	case reflect.Int, reflect.Int32, reflect.Int64, reflect.Uint16, reflect.Uint32:
		return &schema{Type: "integer", Format: "int64"}
	case reflect.Uint64:
		return &schema{Type: "integer", Format: "uint64"}
	case reflect.Float32:
		return &schema{Type: "number", Format: "float"}
	case reflect.Float64:
		return &schema{Type: "number", Format: "double"}
	case reflect.Slice:
		return &schema{Type: "array", Nullable: true, Items: s.of(t.Elem())}
	case reflect.Map:
		return &schema{Type: "object", Nullable: true, Values: s.of(t.Elem())}
	case reflect.Pointer:
		nullable := extensible(s.of(t.Elem()))
		nullable.Nullable = true
		return nullable
	case reflect.Struct:
		if t.PkgPath() != reflect.TypeFor[api.Response]().PkgPath() {
			return s.object(t)
		}
		if _, ok := s.named[t.Name()]; !ok {
			s.named[t.Name()] = nil // ends the recursion of a type that contains itself
			s.named[t.Name()] = s.object(t)
		}
		return ref(t.Name())
	}
	panic(fmt.Sprintf("openapi: no schema for %s", t))
}

// extensible wraps a reference, beside which OpenAPI 3.0 ignores all keywords.
func extensible(s *schema) *schema {
	if s.Ref != "" {
		return &schema{Type: "object", AllOf: []*schema{s}}
	}
	return s
}

func (s *schemas) object(t reflect.Type) *schema {
	fields := jsonFields(t)
	object := &schema{Type: "object", Description: inJSONTerms(s.comments[t.Name()], fields), Properties: map[string]*schema{}}
	for _, f := range fields {
		property := s.of(f.goType)
		if comment := s.comments[f.owner+"."+f.goName]; comment != "" {
			property = extensible(property)
			property.Description = inJSONTerms(comment, fields)
		}
		object.Properties[f.name] = property
		if !f.optional && !s.inRequest[t] {
			object.Required = append(object.Required, f.name)
		}
	}
	return object
}

var word = regexp.MustCompile(`\w+`)

// inJSONTerms replaces the Go names of fields in a comment with their JSON names, and nil with null.
func inJSONTerms(comment string, fields []field) string {
	return word.ReplaceAllStringFunc(comment, func(w string) string {
		if i := slices.IndexFunc(fields, func(f field) bool { return f.goName == w }); i >= 0 {
			return "`" + fields[i].name + "`"
		}
		if w == "nil" {
			return "null"
		}
		return w
	})
}

// Names of the envelope schemas.
const (
	syncEnvelope  = "SyncResponse"
	asyncEnvelope = "AsyncResponse"
	errorEnvelope = "ErrorResponse"
)

func (s *schemas) addEnvelopes() {
	add := func(name, kind string, metadata reflect.Type, description string) {
		envelope := s.object(reflect.TypeFor[api.Response]())
		envelope.Description = description
		envelope.Properties["type"].Enum = []string{kind}
		envelope.Properties["metadata"] = s.of(metadata)
		s.named[name] = envelope
	}
	add(syncEnvelope, api.SyncResponse, reflect.TypeFor[any](), "The envelope of a completed request. metadata is the result.")
	add(asyncEnvelope, api.AsyncResponse, reflect.TypeFor[api.Operation](), "The envelope of a background operation. operation is its URL.")
	add(errorEnvelope, api.ErrorResponse, reflect.TypeFor[api.ErrorMetadata](), "The envelope of an error. reasons.md lists the values of metadata.reason.")
}

// envelope returns a named envelope with its metadata narrowed to the given types, if there are any.
func (s *schemas) envelope(name string, metadata []reflect.Type) *schema {
	if len(metadata) == 0 {
		return ref(name)
	}
	var alternatives []*schema
	for _, t := range metadata {
		alternatives = append(alternatives, s.of(t))
	}
	return &schema{AllOf: []*schema{ref(name), {Type: "object", Properties: map[string]*schema{"metadata": anyOf(alternatives...)}}}}
}

// A field is a struct field that is encoded. owner is the struct that declares it.
type field struct {
	name, goName, owner string
	goType              reflect.Type
	optional            bool
}

// jsonFields lists the encoded fields of a struct, including those of embedded structs.
func jsonFields(t reflect.Type) []field {
	var fields []field
	for _, f := range reflect.VisibleFields(t) {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous || !f.IsExported() || name == "-" {
			continue
		}
		owner := t
		if depth := len(f.Index) - 1; depth > 0 {
			owner = t.FieldByIndex(f.Index[:depth]).Type
		}
		fields = append(fields, field{cmp.Or(name, f.Name), f.Name, owner.Name(), f.Type, strings.Contains(options, "omit")})
	}
	return fields
}

// readComments returns the doc comments of the structs in dir and of their fields, each as one line.
func readComments(dir string) (map[string]string, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return nil, err
	}
	comments := map[string]string{}
	add := func(name string, doc *ast.CommentGroup) {
		comments[name] = strings.Join(strings.Fields(doc.Text()), " ")
	}
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for _, decl := range file.Decls {
			decl, ok := decl.(*ast.GenDecl)
			if !ok || decl.Tok != token.TYPE {
				continue
			}
			for _, spec := range decl.Specs {
				spec := spec.(*ast.TypeSpec)
				object, ok := spec.Type.(*ast.StructType)
				if !ok {
					continue
				}
				add(spec.Name.Name, cmp.Or(spec.Doc, decl.Doc))
				for _, f := range object.Fields.List {
					for _, ident := range f.Names {
						add(spec.Name.Name+"."+ident.Name, f.Doc)
					}
				}
			}
		}
	}
	return comments, nil
}

package openapi

import (
	"net/http"
	"reflect"
	"strings"
)

// An endpoint describes a route.
type endpoint struct {
	summary, note string
	parameters    []parameter
	bodies        []body
	responses     []response
}

// A part is one argument of describe.
type part interface{ apply(*endpoint) }

func describe(summary string, all ...part) endpoint {
	e := endpoint{summary: summary}
	parts(all).apply(&e)
	return e
}

// parts is a group of parts that several endpoints share.
type parts []part

func (all parts) apply(e *endpoint) {
	for _, p := range all {
		p.apply(e)
	}
}

// A note is added to the description of an endpoint.
type note string

func (n note) apply(e *endpoint) { e.note = strings.TrimSpace(e.note + " " + string(n)) }

// A parameter is a path, query or header parameter or, without Name and In, a response header.
type parameter struct {
	Name        string  `yaml:"name,omitempty"`
	In          string  `yaml:"in,omitempty"`
	Description string  `yaml:"description,omitempty"`
	Required    bool    `yaml:"required,omitempty"`
	Schema      *schema `yaml:"schema,flow"`
}

func (p parameter) apply(e *endpoint) { e.parameters = append(e.parameters, p) }

func (p parameter) required() parameter {
	p.Required = true
	return p
}

func query(name, kind, description string) parameter {
	return parameter{Name: name, In: "query", Description: description, Schema: scalar(kind)}
}

func header(name, kind, description string) parameter {
	return parameter{Name: name, In: "header", Description: description, Schema: scalar(kind)}
}

// A body is a request body: JSON of a Go type, or bytes if goType is nil.
type body struct {
	mediaType string
	goType    reflect.Type
}

func (b body) apply(e *endpoint) { e.bodies = append(e.bodies, b) }

func (b body) media(schemas *schemas) media {
	if b.goType == nil {
		return opaque(b.mediaType)
	}
	return media{schemas.of(b.goType)}
}

func accepts[T any]() body { return body{jsonType, reflect.TypeFor[T]()} }

// opaque describes content that is not JSON.
func opaque(mediaType string) media {
	if mediaType == binaryType {
		return media{&schema{Type: "string", Format: "binary"}}
	}
	return media{}
}

const (
	binaryType    = "application/octet-stream"
	multipartType = "multipart/form-data"
	textType      = "text/plain"
)

// A response is one alternative for a status. The alternatives of a status are merged.
type response struct {
	status      int
	description string
	// mediaType is empty for a response without a body.
	mediaType string
	// envelope names the schema of a JSON response, and metadata lists the types that its metadata can have.
	envelope string
	metadata []reflect.Type
	headers  []parameter
}

func (r response) apply(e *endpoint) { e.responses = append(e.responses, r) }

// returns is a synchronous response whose metadata is a T.
func returns[T any]() response {
	return response{status: http.StatusOK, description: "Success.", mediaType: jsonType, envelope: syncEnvelope, metadata: []reflect.Type{reflect.TypeFor[T]()}}
}

// or adds the metadata types of other as alternatives.
func (r response) or(other response) response {
	r.metadata = append(r.metadata, other.metadata...)
	return r
}

func (r response) as(description string) response {
	r.description = description
	return r
}

func (r response) with(headers ...parameter) response {
	r.headers = headers
	return r
}

// raw is a response without an envelope.
func raw(status int, mediaType, description string) response {
	return response{status: status, mediaType: mediaType, description: description}
}

// addTo merges r into the message of its status.
func (r response) addTo(m message, schemas *schemas) message {
	if m.Content == nil {
		m.Content, m.Headers = map[string]media{}, map[string]parameter{}
	}
	m.Description = strings.TrimSpace(m.Description + " " + r.description)
	for _, h := range r.headers {
		m.Headers[h.Name] = parameter{Description: h.Description, Required: h.Required, Schema: h.Schema}
	}
	switch {
	case r.envelope != "":
		m.Content[jsonType] = media{anyOf(m.Content[jsonType].Schema, schemas.envelope(r.envelope, r.metadata))}
	case r.mediaType != "":
		m.Content[r.mediaType] = opaque(r.mediaType)
	}
	return m
}

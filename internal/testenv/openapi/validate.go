package openapi

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
)

// A Validator checks responses against an OpenAPI document. It is safe for concurrent use.
type Validator struct{ doc *openapi3.T }

// NewValidator loads and validates a document.
//
// The published document allows unknown properties, so that generated clients keep working when a release adds one. The
// validator rejects them: an unknown property means that an endpoint is described with the wrong type.
func NewValidator(document []byte) (*Validator, error) {
	doc, err := openapi3.NewLoader().LoadFromData(document)
	if err != nil {
		return nil, err
	}
	if err := doc.Validate(context.Background()); err != nil {
		return nil, err
	}
	for _, s := range doc.Components.Schemas {
		s.Value.AdditionalProperties.Has = new(false)
	}
	return &Validator{doc}, nil
}

// Validate checks the status, headers and body of the response to r, which was routed to route.
func (v *Validator) Validate(route Route, r *http.Request, w *httptest.ResponseRecorder) error {
	path := template(route.Path)
	item := v.doc.Paths.Value(path)
	if item == nil || item.GetOperation(route.Method) == nil {
		return routers.ErrPathNotFound
	}
	return openapi3filter.ValidateResponse(context.Background(), &openapi3filter.ResponseValidationInput{
		RequestValidationInput: &openapi3filter.RequestValidationInput{
			Request: r,
			Route:   &routers.Route{Spec: v.doc, Path: path, PathItem: item, Method: route.Method, Operation: item.GetOperation(route.Method)},
		},
		Status: w.Code,
		Header: w.Header(),
		Body:   io.NopCloser(strings.NewReader(w.Body.String())),
	})
}

package oci

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
)

// An inProcess transport passes requests to a handler, without a connection.
type inProcess http.HandlerFunc

func (serve inProcess) RoundTrip(r *http.Request) (*http.Response, error) {
	recorder := httptest.NewRecorder()
	serve(recorder, r)
	response := recorder.Result()
	response.Request = r
	return response, nil
}

func TestIdentityTokenIsExchangedAsARefreshToken(t *testing.T) {
	registry := inProcess(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/token" && r.PostFormValue("grant_type") == "refresh_token" && r.PostFormValue("refresh_token") == "identity":
			fmt.Fprint(w, `{"access_token": "access"}`)
		case r.Header.Get("Authorization") != "Bearer access":
			w.Header().Set("WWW-Authenticate", `Bearer realm="https://r.example/token",service="r.example"`)
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	ref, login, err := ParseReference("https://%3Ctoken%3E:identity@r.example", "app")
	if err != nil {
		t.Fatal(err)
	}
	c, err := Connect(t.Context(), registry, ref, login)
	if err == nil {
		_, err = c.document(t.Context(), "manifests", "latest")
	}
	if err != nil {
		t.Error(err)
	}
}

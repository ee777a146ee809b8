package oci

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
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

func TestOverloadedRegistryIsAskedAgain(t *testing.T) {
	for _, c := range []struct {
		path             string
		status, failures int
		retryAfter       string
		took             time.Duration
		hint             string // empty for a success
	}{
		{"/v2/app/manifests/latest", 429, 1, "5", 5 * time.Second, ""},
		{"/v2/app/manifests/latest", 429, 1, "Sat, 01 Jan 2000 00:00:09 GMT", 9 * time.Second, ""},
		{"/v2/app/blobs/config", 503, 2, "", 3 * time.Second, ""},
		{"/v2/", 502, 1, "", time.Second, ""},
		{"/v2/", 429, 9, "3600", 0, "try again in 1h0m0s; credentials usually raise the limit"},
		{"/v2/app/manifests/latest", 429, 9, "20", 20 * time.Second, "try again in 20s"},
		{"/v2/app/blobs/config", 503, 9, "", 7 * time.Second, "may be down"},
		{"/v2/app/manifests/latest", 404, 1, "", 0, "check its name"},
	} {
		synctest.Test(t, func(t *testing.T) {
			registry := inProcess(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == c.path && c.failures > 0 {
					c.failures--
					w.Header().Set("Retry-After", c.retryAfter)
					w.WriteHeader(c.status)
				}
			})
			began := time.Now()
			ref, login, _ := ParseReference("https://r.example", "app")
			client, err := Connect(t.Context(), registry, ref, login)
			if err == nil {
				_, manifestErr := client.document(t.Context(), "manifests", "latest")
				_, configErr := client.document(t.Context(), "blobs", "config")
				err = cmp.Or(manifestErr, configErr)
			}
			if time.Since(began) != c.took || (err == nil) != (c.hint == "") || err != nil && !strings.Contains(api.AsError(err).Hint, c.hint) {
				t.Errorf("%+v: %#v after %s", c, err, time.Since(began))
			}
		})
	}
}

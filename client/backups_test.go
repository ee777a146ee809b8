package client_test

import (
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"incusd/api"
	"incusd/client"
)

func TestAnExportSucceedsOnlyIfItsAnnouncedTrailerSaysSo(t *testing.T) {
	failure := base64.StdEncoding.EncodeToString([]byte(`{"reason": "too_large", "message": "The file is too long"}`))
	for _, c := range []struct {
		announced     bool
		outcome, want string
	}{
		{false, "", "<nil>"},
		{true, api.OutcomeComplete, "<nil>"},
		{true, failure, "The file is too long"},
		{true, "", "has not confirmed its end"},
	} {
		server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if c.announced {
				w.Header().Set("Trailer", api.OutcomeTrailer)
			}
			_, _ = io.WriteString(w, "archive")
			if c.outcome != "" {
				w.Header().Set(api.OutcomeTrailer, c.outcome)
			}
		}))
		from := client.HTTPS(server.Listener.Addr().String(), client.Pin(server.Certificate(), nil), client.Options{})
		err := from.ExportInstance(t.Context(), "c", api.InstanceBackupsPost{}, io.Discard)
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("after the outcome %q: got %v, want %s", c.outcome, err, c.want)
		}
		from.Close()
		server.Close()
	}
}

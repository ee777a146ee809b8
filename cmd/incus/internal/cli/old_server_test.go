package cli_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clitest"
	"incusd/internal/shared/buildinfo"
)

func TestRefusalOfAnOlderServerNamesItsRelease(t *testing.T) {
	own := buildinfo.Version()
	for name, tt := range map[string]struct {
		build     string
		reason    api.Reason
		explained bool
	}{
		"unknown path":   {"0.5.0", api.NotFound, true},
		"unknown method": {"0.3.0+5.g1a2b3c4", api.NotImplemented, true},
		"unknown key":    {"0.5.0", api.ConfigInvalid, true},
		"other refusal":  {"0.5.0", api.NotAuthorized, false},
		"current server": {own, api.NotFound, false},
		"newer server":   {"0.10.0", api.NotFound, false},
	} {
		s := clitest.Clustered(t)
		refusal := api.AsError(tt.reason)
		s.Reply("GET /internal/build", api.ServerBuild{Version: tt.build})
		s.Refuse("GET /1.0/networks/br0", refusal.Status(), refusal.Message, refusal.Metadata())
		want := "Hint: " + tt.reason.Hint()
		if tt.explained {
			want += ". The server may also be too old for this command: it runs " + tt.build + ", and this client is " + own
		}
		if s.Run("", "network", "show", "br0") || !strings.HasSuffix(s.Stderr.String(), want+"\n") {
			t.Errorf("%s: got %q, want %q", name, &s.Stderr, want)
		}
	}
}

func TestOnlyIncusdBeforeTheOldestSupportedReleaseIsRefused(t *testing.T) {
	for name, tt := range map[string]struct {
		build    string
		status   int
		metadata any
		want     error
	}{
		"too old":           {build: "0.4.0+5.g1a2b3c4", want: api.VersionTooOld},
		"first release":     {status: http.StatusNotFound, metadata: api.AsError(api.NotFound).Metadata(), want: api.VersionTooOld},
		"oldest supported":  {build: "0.5.0~dev"},
		"newer":             {build: "0.10.0"},
		"Incus":             {status: http.StatusNotFound},
		"Incus, over HTTPS": {status: http.StatusForbidden},
		"failure":           {status: http.StatusServiceUnavailable, metadata: api.AsError(api.Unavailable).Metadata(), want: api.Unavailable},
	} {
		s := clitest.NewShell(t)
		if tt.build != "" {
			s.Reply("GET /internal/build", api.ServerBuild{Version: tt.build})
		} else {
			s.Refuse("GET /internal/build", tt.status, "refused", tt.metadata)
		}
		if err := cli.RefuseOldServer(t.Context(), cli.New(s.System).ConnectLocal()); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v, want %v", name, err, tt.want)
		}
	}
}

func TestCopyBetweenClustersRefusesAnOldServer(t *testing.T) {
	for build, want := range map[string]error{"0.4.0": api.VersionTooOld, "0.5.0": nil} {
		s := clitest.NewShell(t)
		s.Reply("GET /internal/build", api.ServerBuild{Version: build})
		_, err := cli.New(s.System).ConnectPair(t.Context(), "local:a", "local:b", api.ModePull, "")
		if !errors.Is(err, want) || err != nil && !strings.Contains(api.AsError(err).Hint, "incus export") {
			t.Errorf("%s: got %v, want %v", build, err, want)
		}
	}
}

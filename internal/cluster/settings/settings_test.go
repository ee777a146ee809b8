package settings

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/config"
)

func TestErrorSaysWhichSettingsAreKeptAfterAFailure(t *testing.T) {
	for name, tt := range map[string]struct {
		err   error
		undo  error
		stand bool
		want  api.Reason
	}{
		"refused":                    {err: api.PreconditionFail, want: api.PreconditionFail},
		"refused, and not undone":    {err: api.PreconditionFail, undo: api.DiskFull, stand: true, want: api.PreconditionFail},
		"perhaps taken, so it stays": {err: api.OutcomeUnknown, stand: true, want: api.OutcomeUnknown},
	} {
		undone := false
		err := takenBack(tt.err, map[string]string{config.CoreAddress: "10.0.0.1:8443"}, func() error { undone = true; return tt.undo })
		if !errors.Is(err, tt.want) || strings.Contains(err.Error(), config.CoreAddress) != tt.stand || undone == (tt.want == api.OutcomeUnknown) {
			t.Errorf("%s: %v, undone: %v", name, err, undone)
		}
	}
}

// A tool that sends only the keys that it manages must not delete the notes of others.
func TestKeysOfUsersGoOnlyByAnEmptyValue(t *testing.T) {
	now := map[string]string{"user.owner": "ops", "user.old": "1", "cluster.max_voters": "5"}
	got, err := changesOf(now, map[string]string{"user.old": ""}, true)
	if want := map[string]string{"user.old": "", "cluster.max_voters": ""}; err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}

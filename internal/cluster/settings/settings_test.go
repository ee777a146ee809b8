package settings

import (
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/raftstore"
	"incusd/internal/state"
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

func TestChatNeedsMembersThatCanPostToIt(t *testing.T) {
	const release05 = 5
	for version, want := range map[int]error{release05: api.UpgradeUnfinished, state.CommandVersion: nil} {
		first := state.Member{ID: "id1", Certificate: "cert1", Fingerprint: "fp1", Architecture: "x86_64", CommandVersion: version}
		cmd, err := state.NewCommand(state.KindClusterInit, "r", time.Now(), nil, state.ClusterInit{ClusterID: "c1", Member: first})
		if err != nil {
			t.Fatal(err)
		}
		entry, err := state.EncodeEntry([]state.Command{cmd})
		if err != nil {
			t.Fatal(err)
		}
		store := state.New()
		if _, _, err := store.Apply(1, 1, entry); err != nil {
			t.Fatal(err)
		}
		for kind, want := range map[string]error{config.Slack: want, "webhook": nil} {
			changes := map[string]string{"logging.a.target.type": kind, "logging.a.target.address": "http://localhost/hook"}
			if err := checkWebhooks(t.Context(), &raftstore.View{View: store.View()}, changes); !errors.Is(err, want) {
				t.Errorf("%s at version %d: got %v, want %v", kind, version, err, want)
			}
		}
	}
}

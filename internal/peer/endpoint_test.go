package peer

import (
	"errors"
	"io"
	"net/http"
	"slices"
	"testing"

	"incusd/api"
	"incusd/internal/state"
)

func TestCallAllOmitsMembersThatDoNotAnswer(t *testing.T) {
	echo := func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		io.WriteString(w, `{"type":"sync","metadata":`+string(body)+`}`)
	}
	alive, dead := serve(t, echo), serve(t, echo)
	dead.row.ID = "three"
	dead.Close()
	replies := Post[int, int]("/echo").CallAll(t.Context(), newPool(t).To, []*state.Member{dead.row, alive.row}, 7)
	if len(replies) != 1 || replies[alive.row] != 7 {
		t.Errorf("got %v", replies)
	}
}

func TestAwaitOperationReportsItsProgressAndItsError(t *testing.T) {
	states := make(chan string, 2)
	states <- `{"id":"op","status_code":103,"metadata":{"fs_progress":"half"}}`
	states <- `{"id":"op","status_code":400,"err":"no","metadata":{"reason":"conflict","detail":"exited_during_move","hint":"again"}}`
	s := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"type":"sync","metadata":`+<-states+`}`)
	})
	var progress []string
	begun := api.Operation{ID: "op", StatusCode: api.Running}
	err := AwaitOperation(t.Context(), newPool(t).To, s.row, begun, func(op api.Operation) {
		if text, ok := op.Metadata["fs_progress"].(string); ok {
			progress = append(progress, text)
		}
	})
	if !errors.Is(err, api.ExitedDuringMove) || api.AsError(err).Hint != "again" || !slices.Equal(progress, []string{"half"}) {
		t.Errorf("got %#v after %q", err, progress)
	}
}

package operation_test

import (
	"strings"
	"testing"

	"incusd/cmd/incus/internal/clitest"
)

func TestOperationShowAndDelete(t *testing.T) {
	s := clitest.Clustered(t)
	s.Reply("GET /1.0/operations/9e871762", clitest.SucceededTask("Joining cluster"))
	if got := s.MustRun(t, "", "operation", "show", "9e871762"); !strings.HasPrefix(got, "id: 9e871762\nclass: task\ndescription: Joining cluster\n") {
		t.Errorf("got %q", got)
	}
	s.Reply("DELETE /1.0/operations/9e871762", struct{}{})
	if got := s.MustRun(t, "", "operation", "delete", "9e871762"); got != "Operation 9e871762 deleted\n" {
		t.Errorf("got %q", got)
	}
	if got := s.MustRun(t, "", "operation", "cancel", "9e871762", "-q"); got != "" {
		t.Errorf("got %q", got)
	}
	s.Refuse("DELETE /1.0/operations/gone", 404, "Operation not found", nil)
	s.MustFail(t, "Error: Operation not found\n", "", "operation", "remove", "gone", "9e871762")
	if got := s.Stdout.String(); got != "Operation 9e871762 deleted\n" {
		t.Errorf("after one that is gone: %q", got)
	}
}

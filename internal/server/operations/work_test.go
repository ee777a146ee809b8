package operations

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"incusd/api"
)

func TestInterruptEndsWorkAndSparesSessions(t *testing.T) {
	r := New(func() string { return "m1" }, func(string, api.Operation) {}, time.Now)
	forever := func(ctx context.Context, _ *Op) error {
		<-ctx.Done()
		return ctx.Err()
	}
	copying, _ := r.RunIn("p", "Copying", map[string][]string{"instances": {"/1.0/instances/a"}}, false, forever)
	command, _ := r.RunSession("p", "Executing", nil, true, forever)
	console, _ := r.RunConnected("p", "Showing console", nil, nil, forever)
	stream, end := r.Track(t.Context(), Work{Description: "Backup", Scheduled: true})
	if got := fmt.Sprint(r.Work()); got != "[{Copying (instances/a) false} {Backup true}]" {
		t.Errorf("the work is %s", got)
	}

	cause := errors.New("evacuating")
	r.Interrupt(ScheduledWork, cause)
	requested, endRequested := r.Track(t.Context(), Work{Description: "Export"})
	if stream.Err() == nil || requested.Err() != nil {
		t.Errorf("the scheduled work has ended with %v, and the requested work with %v", stream.Err(), requested.Err())
	}
	endRequested()
	r.Interrupt(AllWork, cause)
	_, refusal := r.RunIn("p", "Copying", nil, false, forever)
	for _, err := range []error{copying.Wait(t.Context()), context.Cause(stream), refusal} {
		if !errors.Is(err, cause) {
			t.Errorf("work has ended with %v", err)
		}
	}
	if err := errors.Join(command.Cancel(), console.Cancel()); err != nil {
		t.Errorf("a session was interrupted: %v", err)
	}
	end()
	if work := r.Work(); len(work) > 0 {
		t.Errorf("the work is still %v", work)
	}
	r.EndInterruption()
	if _, err := r.RunIn("p", "Copying", nil, false, func(context.Context, *Op) error { return nil }); err != nil {
		t.Error(err)
	}
}

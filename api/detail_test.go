package api_test

import (
	"errors"
	"fmt"
	"testing"

	"incusd/api"
)

func TestDetailDecidesAndTextOnlyWithoutOne(t *testing.T) {
	const text = `Instance is busy running a "stop" operation`
	busy := api.Errorf(api.Conflict, "reworded").WithDetail(api.InstanceBusy)
	for name, c := range map[string]struct {
		err  error
		want bool
	}{
		"wrapped":                {fmt.Errorf("start: %w", busy), true},
		"through an envelope":    {busy.Metadata().ToError(busy.Message, 0), true},
		"from an older server":   {api.Errorf(api.Conflict, text), true},
		"with another reason":    {api.Errorf(api.NotFound, text), false},
		"with another detail":    {api.Errorf(api.Conflict, text).WithDetail(api.ExitedDuringMove), false},
		"with only the reason":   {api.Errorf(api.Conflict, "The name is taken"), false},
		"not an error of an API": {errors.New(text), false},
	} {
		if got := errors.Is(c.err, api.InstanceBusy); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
	if !errors.Is(busy, api.Conflict) {
		t.Error("the detail hides the reason")
	}
}

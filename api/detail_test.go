package api_test

import (
	"errors"
	"fmt"
	"testing"

	"incusd/api"
)

func TestDetailDecidesAndTextOnlyForIncus(t *testing.T) {
	const text = "Network forward not found"
	missing := api.Errorf(api.NotFound, "reworded").WithDetail(api.ForwardNotFound)
	for name, c := range map[string]struct {
		err  error
		want bool
	}{
		"wrapped":                {fmt.Errorf("start: %w", missing), true},
		"through an envelope":    {missing.Metadata().ToError(missing.Message, 0), true},
		"from Incus":             {api.Errorf(api.NotFound, text), true},
		"from incusd":            {api.Errorf(api.NotFound, text).WithHint("check the name"), false},
		"with another detail":    {api.Errorf(api.NotFound, text).WithDetail(api.ExitedDuringMove), false},
		"with only the reason":   {api.Errorf(api.NotFound, "Network not found"), false},
		"not an error of an API": {errors.New(text), false},
	} {
		if got := errors.Is(c.err, api.ForwardNotFound); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
	if !errors.Is(missing, api.NotFound) {
		t.Error("the detail hides the reason")
	}
}

func TestProblemsOfAJoinAreRecognizedFromTheLastRelease(t *testing.T) {
	unresolved := api.Errorf(api.AddressInvalid, "Address b:8443: name resolution failed: no such host").WithHint("check DNS")
	if !errors.Is(unresolved, api.NameUnresolved) || errors.Is(unresolved, api.LargePacketsLost) {
		t.Errorf("%v is misjudged", unresolved)
	}
}

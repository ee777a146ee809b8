package network

import (
	"errors"
	"fmt"
	"testing"

	"incusd/api"
)

func TestNameThatNftCannotQuoteIsRefused(t *testing.T) {
	for _, name := range []string{`a"b`, `a\b`, "a\u200bb"} {
		if _, err := nft(t.Context(), fmt.Sprintf("define link = %q\n", name)); !errors.Is(err, api.NameInvalid) {
			t.Errorf("%q: %v", name, err)
		}
	}
}

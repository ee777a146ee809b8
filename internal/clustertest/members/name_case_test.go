package members_test

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

func TestNamesThatDifferOnlyInCaseAreRefused(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 2)
		first, second := c.Servers()[0], c.Servers()[1]
		first.MustToken("next")
		for _, name := range []string{strings.ToUpper(first.Host), "Next"} {
			_, err := second.Token(c.Context(), name)
			fixture.Must(t, fixture.CheckReason(err, api.NameTaken))
			fixture.RequireMentions(t, err, "only in case")
			fixture.Must(t, fixture.CheckReason(rename(first, second.Host, name), api.NameTaken))
		}
		fixture.Must(t, rename(first, second.Host, strings.ToUpper(second.Host)))
		c.RequireConverged()
	})
}

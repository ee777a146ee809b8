package members_test

import (
	"strings"
	"testing"
	"time"

	"incusd/internal/cluster/join"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

// The leader's first connections to a server are lost, as when a switch has yet to learn its address.
func TestNewMemberIsNeverShownAsSilentSinceBeforeItsJoin(t *testing.T) {
	t.Parallel()
	for _, outage := range []time.Duration{time.Second, 2500 * time.Millisecond} {
		fixture.Virtual(t, func(t *testing.T) {
			c := clustertest.New(t, 1)
			leader := c.Leader()
			c.Advance(time.Minute) // longer than the offline threshold
			hold, caught, release := fixture.HoldAt(join.PointOpened)
			joiner := c.AddServer(hold)
			token, joined := leader.MustToken(joiner.Host), make(chan error, 1)
			go func() { joined <- joiner.Join(c.Context(), token) }()
			<-caught
			c.Net.Block(leader.Host, joiner.Host)
			time.AfterFunc(outage, c.Net.Heal)
			close(release)
			fixture.Must(t, <-joined)

			members, err := leader.Members(c.Context())
			fixture.Must(t, err)
			for _, m := range members {
				if strings.Contains(m.Message, "No answer") {
					t.Errorf("after an outage of %v, %s is shown with %q", outage, m.ServerName, m.Message)
				}
			}
			c.RequireConverged()
		})
	}
}

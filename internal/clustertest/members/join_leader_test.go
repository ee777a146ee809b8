package members_test

import (
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

func TestJoinSaysPromptlyThatTheLeaderCannotReachTheServer(t *testing.T) {
	t.Parallel()
	const slow = 50 * time.Millisecond // a member behind this delay does not run the preflight
	for name, block := range map[string]func(n *clustertest.Network, leader, joiner string, others []string){
		"inbound, preflight on a follower": func(n *clustertest.Network, leader, joiner string, _ []string) {
			n.Block(leader, joiner)
			n.Delay(joiner, leader, slow)
		},
		"inbound, preflight on the leader": func(n *clustertest.Network, leader, joiner string, others []string) {
			n.Block(leader, joiner)
			for _, other := range others {
				n.Delay(joiner, other, slow)
			}
		},
		"outbound":    func(n *clustertest.Network, leader, joiner string, _ []string) { n.Block(joiner, leader) },
		"all packets": func(n *clustertest.Network, leader, joiner string, _ []string) { n.Cut(leader, joiner) },
	} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := clustertest.New(t, 3)
				leader := c.Leader()
				var others []string
				for _, s := range c.Servers() {
					if s != leader {
						others = append(others, s.Host)
					}
				}
				joiner := c.AddServer()
				token := leader.MustToken(joiner.Host)
				block(c.Net, leader.Host, joiner.Host, others)

				began := time.Now()
				err := joiner.Join(c.Context(), token)
				if took := time.Since(began); took > 7*time.Second {
					t.Errorf("the join took %v to fail", took)
				}
				fixture.Must(t, fixture.CheckReason(err, api.AddressUnreach))
				fixture.RequireMentions(t, err, "The leader "+leader.Host+" cannot reach this server")
				c.Net.Heal()
				fixture.RequireCleanJoin(t, c, leader, joiner, token)
			})
		})
	}
}

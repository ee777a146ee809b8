package raftguard

import (
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

func TestLateRequestToCampaignStartsNoElection(t *testing.T) {
	for name, test := range map[string]struct {
		sender   string
		suffrage raft.ServerSuffrage
	}{
		"from a former leader": {"c", raft.Voter},
		"after a demotion":     {"b", raft.Nonvoter},
	} {
		t.Run(name, func(t *testing.T) {
			plainAndGuarded(t, func(t *testing.T, guarded bool) bool {
				n, conf := newNode(t).start(), configuration()
				conf.Servers[0].Suffrage = test.suffrage
				entry := &raft.Log{Index: 2, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(conf)}
				n.accepts(appendRequest(1, 1, 1, []*raft.Log{entry}))
				if req := (&raft.TimeoutNowRequest{RPCHeader: header(test.sender)}); !guarded || n.AdmitTimeoutNow(req) == nil {
					n.receive(req, nil)
				}
				return n.Raft.CurrentTerm() > 1
			})
		})
	}
}

func TestLeadersRequestToCampaignIsAdmitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t).start()
		n.follow(2, 2)
		must(t, n.AdmitTimeoutNow(&raft.TimeoutNowRequest{RPCHeader: header("b")}))
	})
}

package lifecycle

import (
	"crypto/x509"
	"testing"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/trust"
)

func TestServerRecognizesTheContinuationOfItsCluster(t *testing.T) {
	pair, err := trust.Generate(trust.Server, "cluster")
	if err != nil {
		t.Fatal(err)
	}
	older := state.Cluster{ID: "ours", Certificate: string(pair.CertPEM)}
	newer, supplied := older, older
	newer.BootstrapID = "first"
	supplied.Supplied = true
	rotated := &x509.Certificate{Raw: []byte("another")}
	for name, test := range map[string]struct {
		own       state.Cluster
		report    api.JoinReport
		presented *x509.Certificate
		want      bool
	}{
		"same bootstrap":       {newer, api.JoinReport{ClusterID: "restored", BootstrapID: "first"}, rotated, true},
		"same disk image":      {newer, api.JoinReport{ClusterID: "ours", BootstrapID: "second", FormerMembers: []string{"known"}}, rotated, false},
		"same ID":              {older, api.JoinReport{ClusterID: "ours"}, rotated, true},
		"former member":        {older, api.JoinReport{ClusterID: "restored", FormerMembers: []string{"known"}}, rotated, true},
		"same certificate":     {older, api.JoinReport{ClusterID: "restored"}, pair.Cert, true},
		"supplied certificate": {supplied, api.JoinReport{ClusterID: "theirs"}, pair.Cert, false},
		"nothing in common":    {older, api.JoinReport{ClusterID: "theirs", BootstrapID: "second", FormerMembers: []string{"x"}}, rotated, false},
	} {
		if got := continues(&test.report, test.presented, test.own, func(id string) bool { return id == "known" }); got != test.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

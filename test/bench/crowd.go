package main

import (
	"context"
	"path/filepath"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/testenv/crowd"
	"incusd/internal/trust"
)

// crowded measures an administrator's latency, with a new connection for each request, while unauthenticated clients
// from the same address load the leader.
func (s *system) crowded(ctx context.Context) error {
	leader, _, err := s.leader(ctx)
	if err != nil {
		return err
	}
	admin, err := trust.Generate(trust.Client)
	if err != nil {
		return err
	}
	local := client.Unix(filepath.Join(leader.dir, "unix.socket"), client.Options{})
	defer local.Close()
	post := api.CertificatesPost{Name: "bench", Type: api.CertificateClient, Certificate: string(admin.CertPEM)}
	if err := local.CreateCertificate(ctx, post); err != nil {
		return err
	}
	shown, err := client.RemoteCertificate(ctx, nil, leader.address)
	if err != nil {
		return err
	}
	load := crowd.At(leader.address)
	defer load.Go()
	if err := load.ComeMixed(); err != nil {
		return err
	}
	samples, err := oneByOne(min(s.calls, 100), func(int) error {
		c := client.HTTPS(leader.address, client.Pin(shown, &admin.TLS), client.Options{Timeout: time.Minute})
		defer c.Close()
		_, err := c.Query(ctx, "GET", membersPath, nil, "")
		return err
	})
	s.results.durations("request beside 1,200 unauthenticated clients", samples...)
	return err
}

package main

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"incusd/api"
)

// The size of a large configuration.
const (
	largeProjects = 500
	largeProfiles = 1000
	largeVolumes  = 2000
)

// large measures a standalone server with a large configuration. Its cost should be linear in the size, and independent
// of the number of changes.
func (s *system) large(ctx context.Context) error {
	s.stopAll()
	m, err := s.newMember("large", "large")
	if err != nil {
		return err
	}
	if _, err := m.start(ctx); err != nil {
		return err
	}
	if err := m.configure(ctx, s.clients); err != nil {
		return err
	}
	volumes := "/1.0/storage-pools/local/volumes/custom"
	for _, list := range []struct{ figure, path string }{
		{"large configuration: list of projects", "/1.0/projects?recursion=1"},
		{"large configuration: list of volumes", volumes + "?recursion=1"},
	} {
		samples, err := oneByOne(min(s.calls, 50), func(int) error { return m.api.get(ctx, list.path, nil) })
		if err != nil {
			return err
		}
		s.results.durations(list.figure, samples...)
	}
	samples, err := oneByOne(min(s.calls, 50), func(i int) error {
		return m.api.do(ctx, http.MethodPost, volumes, api.StorageVolumesPost{Name: fmt.Sprintf("more%d", i)}, nil)
	})
	if err != nil {
		return err
	}
	s.results.durations("large configuration: one more volume", samples...)

	// An object that is updated repeatedly, as by automation.
	big := api.StorageVolumePut{Config: api.ConfigMap{"user.a": strings.Repeat("x", 60000), "user.b": strings.Repeat("x", 60000)}}
	for i := range 1000 {
		big.Description = fmt.Sprint(i)
		if err := m.api.do(ctx, http.MethodPatch, volumes+"/v0", big, nil); err != nil {
			return err
		}
	}
	size, err := resident(m.daemon.PID())
	if err != nil {
		return err
	}
	s.results.bytes("large configuration: memory, after 1,000 large changes", size)
	m.kill()
	took, err := m.start(ctx)
	if err != nil {
		return err
	}
	s.results.durations("large configuration: start to first response", took)
	return nil
}

// configure creates the projects, profiles and volumes, many at a time.
func (m *member) configure(ctx context.Context, clients int) error {
	if err := m.api.do(ctx, http.MethodPost, "/1.0/storage-pools", api.StoragePoolsPost{Name: "local", Driver: "dir"}, nil); err != nil {
		return err
	}
	for _, kind := range []struct {
		count int
		path  string
		body  func(name string) any
	}{
		{largeProjects, "/1.0/projects", func(name string) any { return api.ProjectsPost{Name: name} }},
		{largeProfiles, "/1.0/profiles", func(name string) any {
			return api.ProfilesPost{Name: name, ProfilePut: api.ProfilePut{Config: api.ConfigMap{"cloud-init.user-data": strings.Repeat("x", 1000)}}}
		}},
		{largeVolumes, "/1.0/storage-pools/local/volumes/custom", func(name string) any { return api.StorageVolumesPost{Name: name} }},
	} {
		err := manyTimes(kind.count, clients, func(i int) error {
			return m.api.do(ctx, http.MethodPost, kind.path, kind.body(fmt.Sprintf("v%d", i)), nil)
		})
		if err != nil {
			return fmt.Errorf("%s: %w", kind.path, err)
		}
	}
	return nil
}

package images

import (
	"context"
	"slices"

	"incusd/internal/base/allowance"
	"incusd/internal/base/collect"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// The allowances of a project on each member.
const (
	// MaxTransfers limits its concurrent downloads and imports.
	MaxTransfers = 4
	// MaxLookups limits its concurrent requests for the description of an image.
	MaxLookups = 8
	// UnpackMemory limits its decompressors together, in bytes.
	UnpackMemory = 192 << 20
)

// allowances has a Limiter for each kind of work. A transfer may wait for the others, but not the reverse. The holders of memory
// read local files, so they never wait for a client or an image server.
type allowances struct{ transfers, lookups, indexes, memory *allowance.Limiter }

func newAllowances() allowances {
	return allowances{
		transfers: &allowance.Limiter{PerOwner: MaxTransfers, Work: "image downloads and imports of the project"},
		lookups:   &allowance.Limiter{PerOwner: MaxLookups, Work: "image lookups of the project"},
		indexes:   &allowance.Limiter{PerOwner: 1, Work: "downloads of image lists of the project"},
		memory:    &allowance.Limiter{PerOwner: UnpackMemory, Work: "image extractions of the project"},
	}
}

// admit blocks until a project may begin a download or an import. A transfer may use all of the remaining disk quota, so a project
// with a quota runs one at a time, and so does a restricted one. The caller must read the quota afterwards.
func (s *Service) admit(ctx context.Context, project string, progress func(string)) (release func(), err error) {
	places := int64(1)
	if isConfined(s.cfg.Store.Local(), project) {
		places = MaxTransfers
	}
	return s.allowances.transfers.Take(ctx, project, places, progress)
}

// isConfined reports whether a project is restricted, or its images are under a disk quota.
func isConfined(view *raftstore.View, project string) bool {
	owner, ok := view.Project(view.Owner(project, state.ProjectFeatureImages))
	return view.IsRestricted(project) || ok && owner.Config["limits.disk"] != ""
}

// memoryOf returns the Payer for the decompressors that work for a project.
func (s *Service) memoryOf(project string) allowance.Payer { return s.allowances.memory.Payer(project) }

// payerOf returns the owner of the allowance that unpacks an image: the project that has had it for the longest time. So a project
// cannot move the launches of another into its own queue by copying that project's image. Images that other projects have too use a
// second allowance, so that those projects do not wait for the first one's own images.
func payerOf(view *raftstore.View, fingerprint string) string {
	rows := collect.Filter(view.Images(), func(i *state.Image) bool { return i.Fingerprint == fingerprint })
	if len(rows) == 0 {
		return ""
	}
	first := slices.MinFunc(rows, func(a, b *state.Image) int { return a.UploadedAt.Compare(b.UploadedAt) }).Project
	if len(rows) > 1 {
		return first + "/shared"
	}
	return first
}

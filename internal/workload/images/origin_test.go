package images

import (
	"errors"
	"testing"

	"incusd/api"
	"incusd/internal/state"
)

func TestUpdateAsksTheRegistryOfAnInstanceAgain(t *testing.T) {
	m, r := withRegistry(t)
	r.Push(t, "app:1", version(t, "one"))
	first := m.mustResolve("default", inRegistry(r, "app:1"))
	i := &state.Instance{Project: "default", Config: map[string]string{}}
	for key, value := range first.Properties {
		i.Config["image."+key] = value
	}
	for _, i.Image = range []string{first.Fingerprint, "replaced"} {
		source, ok := OriginOf(m.Local(), i)
		if !ok || source.Server != r.URL || source.Alias != "app:1" || source.Certificate != r.Certificate || !IsImageOf(first, i) {
			t.Fatalf("the origin of the image %s is %+v", i.Image, source)
		}
	}
	latest := func() (*state.Image, error) {
		return m.ResolveLatest(t.Context(), m.Local(), "default", inRegistry(r, "app:1"), nil, func(string) {})
	}
	digest := r.Push(t, "app:1", version(t, "two"))
	if row, err := latest(); err != nil || row.Properties["oci.digest"] != digest || IsImageOf(row, i) {
		t.Errorf("after a push: %+v, %v", row, err)
	}
	r.Stop()
	if _, err := latest(); !errors.Is(err, api.Unavailable) {
		t.Errorf("without the registry: %v", err)
	}
}

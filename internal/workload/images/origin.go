package images

import (
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/images/oci"
)

// OriginOf returns the name on another server under which an instance's image was downloaded. If the image has expired or was
// replaced since, the properties that the instance has copied from it still name its registry.
func OriginOf(view *raftstore.View, i *state.Instance) (api.InstanceSource, bool) {
	rows := view.ImagesFrom(view.Owner(i.Project, state.ProjectFeatureImages), "")
	row, ok := collect.Find(rows, func(row *state.Image) bool { return row.Fingerprint == i.Image && row.Source != nil })
	if ok {
		s := row.Source
		return api.InstanceSource{Type: "image", Server: s.Server, Protocol: s.Protocol, Certificate: s.Certificate, Alias: s.Alias}, true
	}
	name := i.Config["image.id"]
	server, ok := strings.CutSuffix(i.Config["image.description"], "/"+name+" (OCI)")
	source := api.InstanceSource{Type: "image", Server: "https://" + server, Protocol: protocolOCI, Alias: name}
	for _, row := range rows {
		if from := row.Source; from != nil && from.Server == source.Server && from.Alias == name {
			source.Certificate = from.Certificate
		}
	}
	return source, ok
}

// IsImageOf reports whether an instance's root volume comes from an image, or from another conversion of the same manifest.
func IsImageOf(image *state.Image, i *state.Instance) bool {
	same := func(property string) bool {
		return image.Properties[property] != "" && image.Properties[property] == i.Config["image."+property]
	}
	fromRegistry := image.Source != nil && image.Source.Protocol == protocolOCI // a published image inherits the properties
	return image.Fingerprint == i.Image || fromRegistry && same(oci.DigestProperty) && same("description")
}

package api

import (
	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

func completeMetadata(m api.ImageMetadata) api.ImageMetadata { return m }

func metadataTag(m api.ImageMetadata) any { return m }

// instanceMetadataGet returns an instance's image metadata: GET /1.0/instances/NAME/metadata.
func (s *Server) instanceMetadataGet(c *call, view *raftstore.View, i *state.Instance) (reply, error) {
	m, err := s.cfg.Instances.Files.Metadata(c.Context(), i)
	if err != nil {
		return reply{}, err
	}
	s.emitInstancePartEvent(c, i, subresourceURL(i, "metadata"), "metadata-retrieved", nil)
	return ok(view, m).tag(metadataTag(m)), nil
}

// instanceMetadataPut updates an instance's image metadata: PUT and PATCH /1.0/instances/NAME/metadata.
func (s *Server) instanceMetadataPut(c *call, _ *raftstore.View, i *state.Instance) (reply, error) {
	next, err := change(c, completeMetadata, metadataTag)
	if err != nil {
		return reply{}, err
	}
	if err := s.cfg.Instances.Files.UpdateMetadata(c.Context(), i, next); err != nil {
		return reply{}, err
	}
	s.emitInstancePartEvent(c, i, subresourceURL(i, "metadata"), "metadata-updated", nil)
	return empty, nil
}

// emitTemplateEvent emits the lifecycle event for an action on an instance's template.
func (s *Server) emitTemplateEvent(c *call, i *state.Instance, name, what string) {
	s.emitInstancePartEvent(c, i, subresourceURL(i, "metadata", "templates"), "metadata-template-"+what, map[string]any{"path": name})
}

// templatesGet lists the templates of an instance, or returns one: GET /1.0/instances/NAME/metadata/templates.
func (s *Server) templatesGet(c *call, view *raftstore.View, i *state.Instance) (reply, error) {
	name := c.param("path")
	if name == "" {
		names, err := s.cfg.Instances.Files.Templates(c.Context(), i)
		return ok(view, names), err
	}
	text, err := s.cfg.Instances.Files.Template(c.Context(), i, name)
	if err != nil {
		return reply{}, err
	}
	s.emitTemplateEvent(c, i, name, "retrieved")
	return s.textAttachment(c, name, inMemory(text)), nil
}

// templatePost writes a template: POST /1.0/instances/NAME/metadata/templates?path=.
func (s *Server) templatePost(c *call, _ *raftstore.View, i *state.Instance) (reply, error) {
	name, err := templateName(c)
	if err != nil {
		return reply{}, err
	}
	text, err := c.bodyBytes()
	if err != nil {
		return reply{}, err
	}
	if err := s.cfg.Instances.Files.SetTemplate(c.Context(), i, name, text); err != nil {
		return reply{}, err
	}
	s.emitTemplateEvent(c, i, name, "created")
	return empty, nil
}

// templateDelete deletes a template: DELETE /1.0/instances/NAME/metadata/templates?path=.
func (s *Server) templateDelete(c *call, _ *raftstore.View, i *state.Instance) (reply, error) {
	name, err := templateName(c)
	if err != nil {
		return reply{}, err
	}
	if err := s.cfg.Instances.Files.DeleteTemplate(c.Context(), i, name); err != nil {
		return reply{}, err
	}
	s.emitTemplateEvent(c, i, name, "deleted")
	return empty, nil
}

func templateName(c *call) (string, error) {
	if name := c.param("path"); name != "" {
		return name, nil
	}
	return "", api.Errorf(api.BadRequest, "Missing path argument")
}

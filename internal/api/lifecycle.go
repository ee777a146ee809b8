package api

import (
	"cmp"
	"encoding/json"

	"incusd/api"
	"incusd/internal/state"
)

// Changes of the replicated state have events of their own; see state.Event. Those here are about what callers do beside
// it, such as reading a log.

// emitEvent emits a lifecycle event about what a caller has done. The project is that of the object, or empty.
func (s *Server) emitEvent(c *call, project string, e api.EventLifecycleInfo) {
	e.Requestor = c.caller.requestor()
	s.publishLifecycle(project, e)
}

func (s *Server) publishLifecycle(project string, e api.EventLifecycleInfo) {
	info, err := json.Marshal(e)
	if err != nil {
		s.cfg.Log.Error("encode an event", "err", err)
		return
	}
	event := api.Event{Type: api.EventLifecycle, Timestamp: s.cfg.Now(), Metadata: info, Location: "none", Project: cmp.Or(project, defaultName)}
	if view := s.cfg.Store.Local(); view.Cluster().Enabled {
		if m, ok := view.Member(s.cfg.Store.ID()); ok {
			event.Location = m.Name
		}
	}
	s.cfg.Events.Publish(event)
	s.Relay(event)
}

// emitInstanceEvent is emitEvent for what is done with an instance, such as "exec".
func (s *Server) emitInstanceEvent(c *call, i *state.Instance, what string, context map[string]any) {
	s.emitInstancePartEvent(c, i, i.URL(), what, context)
}

// emitInstancePartEvent is emitInstanceEvent for a part of an instance, whose URL is source.
func (s *Server) emitInstancePartEvent(c *call, i *state.Instance, source, what string, context map[string]any) {
	s.emitEvent(c, i.Project, api.EventLifecycleInfo{Action: "instance-" + what, Source: source, Context: context, Name: i.Name, Project: i.Project})
}

// emitImageEvent is emitEvent for what is done with an image, such as "retrieved".
func (s *Server) emitImageEvent(c *call, i *state.Image, what string) {
	s.emitEvent(c, i.Project, api.EventLifecycleInfo{Action: "image-" + what, Source: api.InProject(resource("images", i.Fingerprint), i.Project)})
}

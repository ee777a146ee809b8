package api

import (
	"net/http"
	"slices"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/doctor/metrics"
)

// metricsRoutes returns the routes of the listener that serves only metrics.
func metricsRoutes() []Route {
	return slices.DeleteFunc(Routes(), func(r Route) bool {
		return r.Method != http.MethodGet || !slices.Contains([]string{"/", "/1.0", "/1.0/metrics", pathAlive, pathWritable}, r.Path)
	})
}

// metricsGet describes this member in the text format of Prometheus: GET /1.0/metrics. With
// core.metrics_authentication=false it is open to everybody.
func (s *Server) metricsGet(c *call) (reply, error) {
	if c.caller.kind&(trusted|Metrics) == 0 {
		if config.GetBool(s.settings(), "core.metrics_authentication") {
			return reply{}, api.Errorf(api.NotAuthorized, "not authorized")
		}
		if !s.limits.attempt(&c.caller) { // each request makes the leader answer a read
			return reply{}, api.Errorf(api.TooMany, "Too many requests for metrics")
		}
	}
	view, err := s.cfg.Store.ReadOrStale(c.Context())
	if err != nil {
		return reply{}, err
	}
	scrape := metrics.Scrape{View: view, Projects: projectsOfScrape(c), Restricted: c.caller.seesOnlyItsProjects()}
	if !scrape.Restricted {
		scrape.Writable = s.whyNotWritable() == ""
	}
	scrape.Instances = s.measureInstances(c, scrape)
	return reply{serve: func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", metrics.ContentType)
		if err := s.cfg.Metrics.Write(r.Context(), s.withWriteDeadlines(w), scrape); err != nil {
			s.cfg.Log.Debug("metrics are incomplete", "err", err)
		}
	}}, nil
}

// seesOnlyItsProjects reports whether the caller has a restricted client or metrics certificate.
func (c *caller) seesOnlyItsProjects() bool { return c.kind == RestrictedClient || c.projects != nil }

// measureInstances measures the running containers of this member that the caller may see: those of the project that it
// names, or of all.
func (s *Server) measureInstances(c *call, scrape metrics.Scrape) (all []metrics.Instance) {
	view := scrape.View
	for _, i := range view.InstancesOn(s.cfg.Store.ID()) {
		if !scrape.Shows(i.Project) || c.Context().Err() != nil {
			continue
		}
		values, err := s.cfg.Instances.Status.Metrics(c.Context(), view.View, i)
		if err != nil {
			s.cfg.Log.Debug("cannot collect instance metrics", "instance", i.Name, "project", i.Project, "err", err) // it may just have ended
		}
		status := s.cfg.Instances.Status
		all = append(all, metrics.Instance{
			Name: i.Name, Project: i.Project, Values: values, Health: status.Health(i.ID), IsDown: status.Outage(view.View, i) != "",
		})
	}
	return all
}

// projectsOfScrape returns the projects that the caller may see and has asked for; nil for all.
func projectsOfScrape(c *call) []string {
	project, isLimited := c.param("project"), c.caller.seesOnlyItsProjects()
	switch {
	case project == "" && !isLimited:
		return nil
	case project == "":
		return append([]string{}, c.caller.projects...)
	case isLimited && !slices.Contains(c.caller.projects, project):
		return []string{}
	}
	return []string{project}
}

// otherLabel stands for all paths and methods that there are not, so that callers cannot add series.
const otherLabel = "other"

// counted counts the answers of a handler under the name of its route.
func (s *Server) counted(route string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		method, noted := r.Method, &statusWriter{ResponseWriter: w, status: http.StatusOK}
		if !methods[method] {
			method = otherLabel
		}
		defer func() { s.cfg.Metrics.Answered(method, route, noted.status) }()
		next.ServeHTTP(noted, r)
	})
}

// A statusWriter remembers the status of an answer.
type statusWriter struct {
	http.ResponseWriter
	status int
}

func (w *statusWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap gives http.ResponseController the writer below.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

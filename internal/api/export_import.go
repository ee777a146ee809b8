package api

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/exports"
	"incusd/internal/workload/instances/adapt"
)

// forBody returns the variant of a route for a request. A POST with a binary body imports an archive into its list.
func (rt *Route) forBody(r *http.Request) *Route {
	if r.Method != http.MethodPost || !strings.HasPrefix(r.Header.Get("Content-Type"), binaryType) {
		return rt
	}
	switch rt.Path {
	case "/1.0/instances":
		return &Route{rt.Method, rt.Path, rt.Who, streaming, confirmed(inOneProject((*Server).instanceImport))}
	case "/1.0/storage-pools/{name}/volumes", "/1.0/storage-pools/{name}/volumes/{type}":
		return &Route{rt.Method, rt.Path, rt.Who, streaming, confirmed((*Server).volumeImport)}
	}
	return rt
}

// instanceImport creates an instance from the archive in the body: POST /1.0/instances.
func (s *Server) instanceImport(c *call, view *raftstore.View, project string) (reply, error) {
	overrides, err := importOverrides(c.Header)
	if err := cmp.Or(err, c.mayTarget(view, project)); err != nil {
		return reply{}, err
	}
	m, err := s.place(c, view, func(target string) (*state.Member, error) {
		return s.cfg.Placement.ForImport(c.Context(), view, project, target)
	})
	if err != nil {
		return reply{}, err
	} else if m != nil {
		return s.forwardQueued(c, m), nil
	}
	return s.runImport(c, view, project, project, "Restoring backup", "instances/", func(im *exports.Import, name string) (map[string][]string, operations.Task, error) {
		view, _, err := s.changing(c) // the index may have taken long to arrive
		if err != nil {
			return nil, nil, err
		}
		task, err := im.PrepareInstance(c.Context(), view, project, name, overrides, c.caller.requestor())
		return map[string][]string{"instances": {(&state.Instance{Project: project, Name: name}).URL()}}, task, err
	})
}

// importOverrides reads the headers of an import. Their items are separated by spaces.
func importOverrides(header http.Header) (adapt.Overrides, error) {
	o := adapt.Overrides{TargetPool: header.Get("X-Incus-pool"), Config: map[string]string{}, Devices: map[string]map[string]string{}}
	for item := range strings.FieldsSeq(header.Get("X-Incus-config")) {
		key, value, ok := strings.Cut(item, "=")
		if !ok || key == "" {
			return o, api.Errorf(api.BadRequest, "Invalid configuration override %.80q: expected KEY=VALUE", item).WithHint("a value cannot contain spaces; set it after the import")
		}
		o.Config[key] = value
	}
	for item := range strings.FieldsSeq(header.Get("X-Incus-devices")) {
		name, setting, _ := strings.Cut(item, ",")
		key, value, ok := strings.Cut(setting, "=")
		if !ok || key == "" || name == "" {
			return o, api.Errorf(api.BadRequest, "Invalid device override %.80q: expected DEVICE,KEY=VALUE", item).WithHint("a value cannot contain spaces; set it after the import")
		}
		if o.Devices[name] == nil {
			o.Devices[name] = map[string]string{}
		}
		o.Devices[name][key] = value
	}
	return o, nil
}

// volumeImport creates a custom volume from the archive in the body: POST /1.0/storage-pools/NAME/volumes/custom.
func (s *Server) volumeImport(c *call) (reply, error) {
	if kind := cmp.Or(c.name("type"), api.VolumeCustom); kind != api.VolumeCustom {
		return reply{}, api.Errorf(api.BadRequest, "Currently not allowed to create storage volumes of type %q", kind)
	}
	if kind := c.Header.Get("X-Incus-type"); kind != "" && kind != "backup" {
		return reply{}, api.Errorf(api.NotImplemented, "Importing volumes of type %.40q is not supported", kind).WithHint("ISO volumes are for virtual machines")
	}
	view, project, err := s.changing(c)
	if err != nil {
		return reply{}, err
	}
	home, err := s.volumeHome(c, view, s.on(c, view))
	if err != nil {
		return reply{}, err
	}
	if home != "" {
		if m, err := s.other(c, view, home); err != nil {
			return reply{}, err
		} else if m != nil {
			return s.forwardQueued(c, m), nil
		}
	}
	at := entities.VolumeAt{Pool: c.name("name"), Project: project}
	if _, err := entities.Pool(view, at.Pool, ""); err != nil {
		return reply{}, err
	}
	list := "storage-pools/" + at.Pool + "/volumes/custom/"
	owner := view.Owner(project, state.ProjectFeatureVolumes)
	return s.runImport(c, view, project, owner, "Restoring custom volume backup", list, func(im *exports.Import, name string) (map[string][]string, operations.Task, error) {
		view, _, err := s.changing(c)
		if err := cmp.Or(err, checkNew("storage volume", name)); err != nil {
			return nil, nil, err
		}
		at.Name = name
		task, err := im.PrepareVolume(c.Context(), view, at, c.caller.requestor())
		return map[string][]string{"storage_volumes": {c.volumeURL(at.Pool, name)}}, task, err
	})
}

// An importPreparer validates an archive, and returns the resources and the task of its operation.
type importPreparer func(im *exports.Import, name string) (map[string][]string, operations.Task, error)

// runImport starts an operation that unpacks the body while it arrives. It responds when the body has been read, or the
// operation has failed. owner is the project that gets the new object, and list the audit log's name for its list.
func (s *Server) runImport(c *call, view *raftstore.View, project, owner, description, list string, prepare importPreparer) (reply, error) {
	// The operation outlives the request, but not a shutdown or the client's permissions while it reads the body.
	ctx, cancel := context.WithCancel(context.WithoutCancel(c.uploadContext()))
	request, stop := s.untilClosed(ctx)
	defer stop()
	request, distrust := s.whileTrusted(request, &c.caller)
	defer distrust()
	body := &upload{body: c.Body, ctx: request, ended: make(chan struct{})}
	defer context.AfterFunc(request, body.interrupt)()

	opened := context.AfterFunc(request, cancel) // expanding the holes of a spooled archive reads no body
	im, err := s.cfg.Exports.OpenImport(ctx, view, project, owner, body)
	opened()
	if err != nil {
		cancel()
		return reply{}, err
	}
	finish := func() { body.interrupt(); im.Close(); cancel() }
	name := cmp.Or(c.Header.Get("X-Incus-name"), im.Name())
	c.caller.record.SetObject(list + strings.Clone(name[:min(len(name), api.MaxName)]))
	resources, task, err := prepare(im, name)
	var op *operations.Op
	if err == nil {
		op, err = s.cfg.Operations.RunIn(project, description, resources, false, func(ctx context.Context, op *operations.Op) error {
			defer finish()
			defer context.AfterFunc(ctx, func() { body.interrupt(); cancel() })()
			return task(ctx, op.Report)
		})
	}
	if err != nil {
		finish()
		return reply{}, err
	}
	select {
	case <-body.ended:
	case <-op.Done():
	}
	return accepted(op.API()), nil
}

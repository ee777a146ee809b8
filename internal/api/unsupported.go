package api

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/schema"
	"incusd/internal/config/support"
	"incusd/internal/raftstore"
	"incusd/internal/workload/instances/idmap"
)

// withWarnings runs a handler and, if it succeeds, reports its warnings, such as settings that do not work: in the log, and
// in a header that clients of Incus ignore.
func (s *Server) withWarnings(c *call, handle func(*Server, *call) (reply, error)) (reply, error) {
	ctx, warnings := support.Collect(c.Context())
	c.Request = c.WithContext(ctx)
	rep, err := handle(s, c)
	if err != nil {
		return rep, err
	}
	for _, warning := range warnings() {
		if rep.header == nil {
			rep.header = http.Header{}
		}
		rep.header.Add(api.WarningHeader, warning)
		s.cfg.Log.Warn("request succeeded with a warning", "path", c.URL.Path, "warning", warning)
	}
	return rep, nil
}

// warnAboutInstance must be called before the operation begins, since the response does not wait for that.
func warnAboutInstance(c *call, view *raftstore.View, project string, before, after api.InstancePut) {
	settings := func(i api.InstancePut) api.ProfilePut { return api.ProfilePut{Config: i.Config, Devices: i.Devices} }
	support.Warn(c.Context(), schema.InstanceWarnings(settings(before), settings(after), view.NetworkTypes(project), view.PoolDriver))
	warnAboutNICACLs(c, view.View, project, before.Devices, after.Devices)
	isSystem := before.Architecture != "" && !api.IsApplication(before.Config) // the type of a new instance is not known yet
	if isSystem {
		support.Warn(c.Context(), schema.SystemNICWarnings(before.Devices, after.Devices))
	}
	for _, key := range slices.Sorted(maps.Keys(after.Config)) {
		if idmap.IsKey(key) && before.Config[key] != "" && before.Config[key] != after.Config[key] {
			support.Warn(c.Context(), []string{fmt.Sprintf("%q has no effect: the daemon chooses the ID map", key)})
		}
		if strings.HasPrefix(key, "oci.") && isSystem && before.Config[key] != after.Config[key] {
			support.Warn(c.Context(), []string{fmt.Sprintf("%+.80q has no effect: the instance is not an application container", key)})
		}
	}
}

// warnAboutFailover warns if the removal of the member that the path names ends automatic failover.
func (s *Server) warnAboutFailover(c *call) {
	view := s.cfg.Store.Local()
	m, ok := view.MemberByName(c.name("name"))
	if !ok {
		return
	}
	if all := view.FailoverEndsWithout(m.ID); len(all) > 0 {
		support.Warn(c.Context(), []string{fmt.Sprintf("Automatic failover needs three members, so it ends for %d of the instances, such as %q; "+
			"to restore it, add a member or a witness: incus cluster add NAME --witness", len(all), all[0].Name)})
	}
}

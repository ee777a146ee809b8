package api

import (
	"regexp"
	"slices"
	"testing"

	"incusd/api"
)

// guarded lists, for each extension of the protocol, the calls that its client makes only if GET /1.0 names the
// extension. Without the name only that client would miss the call.
var guarded = map[string][]string{
	"clustering":                 {"GET /1.0/cluster", "PUT /1.0/cluster", "GET /1.0/cluster/members", "GET /1.0/cluster/members/{}", "POST /1.0/cluster/members/{}", "DELETE /1.0/cluster/members/{}"},
	"clustering_join":            {"PUT /1.0/cluster"},
	"clustering_join_token":      {"POST /1.0/cluster/members"},
	"clustering_edit_roles":      {"PUT /1.0/cluster/members/{}"},
	"clustering_failure_domains": {"PUT /1.0/cluster/members/{}"},
	"clustering_update_cert":     {"PUT /1.0/cluster/certificate"},
	"clustering_evacuation":      {"POST /1.0/cluster/members/{}/state"},
	"cluster_member_state":       {"GET /1.0/cluster/members/{}/state"},
	"clustering_groups": {
		"GET /1.0/cluster/groups", "POST /1.0/cluster/groups", "GET /1.0/cluster/groups/{}", "PUT /1.0/cluster/groups/{}",
		"POST /1.0/cluster/groups/{}", "DELETE /1.0/cluster/groups/{}",
	},
	"certificate_update":                {"PUT /1.0/certificates/{}"},
	"certificate_token":                 {"POST /1.0/certificates"},
	"operations_get_query_all_projects": {"GET /1.0/operations"},
	"projects":                          {"GET /1.0/projects", "POST /1.0/projects", "GET /1.0/projects/{}", "PUT /1.0/projects/{}", "POST /1.0/projects/{}", "DELETE /1.0/projects/{}"},
	"project_usage":                     {"GET /1.0/projects/{}/state"},
	"projects_force_delete":             {"DELETE /1.0/projects/{}"},
	"project_access":                    {"GET /1.0/projects/{}/access"},
	"storage":                           {"GET /1.0/storage-pools", "POST /1.0/storage-pools", "GET /1.0/storage-pools/{}", "PUT /1.0/storage-pools/{}", "DELETE /1.0/storage-pools/{}"},
	"resources":                         {"GET /1.0/resources", "GET /1.0/storage-pools/{}/resources"},
	"network":                           {"GET /1.0/networks", "POST /1.0/networks", "GET /1.0/networks/{}", "PUT /1.0/networks/{}", "POST /1.0/networks/{}", "DELETE /1.0/networks/{}"},
	"network_state":                     {"GET /1.0/networks/{}/state"},
	"network_leases":                    {"GET /1.0/networks/{}/leases"},
	"networks_all_projects":             {"GET /1.0/networks"},
	"profiles_all_projects":             {"GET /1.0/profiles"},
	"storage_volumes_all_projects":      {"GET /1.0/storage-pools/{}/volumes"},
	"images_all_projects":               {"GET /1.0/images"},
	"image_create_aliases":              {"POST /1.0/images"},
	"images_target_project":             {"POST /1.0/images/{}/export"},
	"images_push_relay":                 {"POST /1.0/images/{}/export"},
	"image_force_refresh":               {"POST /1.0/images/{}/refresh"},
	"warnings":                          {"GET /1.0/warnings", "GET /1.0/warnings/{}", "PUT /1.0/warnings/{}", "DELETE /1.0/warnings/{}"},
	"metrics":                           {"GET /1.0/metrics"},
	"instances":                         {"GET /1.0/instances", "POST /1.0/instances", "GET /1.0/instances/{}", "PUT /1.0/instances/{}", "DELETE /1.0/instances/{}", "PUT /1.0/instances/{}/state"},
	"container_exec_user_group_cwd":     {"POST /1.0/instances/{}/exec", "GET /1.0/operations/{}/websocket"},
	"directory_manipulation":            {"POST /1.0/instances/{}/files"},
	"file_symlinks":                     {"POST /1.0/instances/{}/files"},
	"file_append":                       {"POST /1.0/instances/{}/files"},
	"file_get_symlink":                  {"GET /1.0/instances/{}/files"},
	"instance_file_head":                {"GET /1.0/instances/{}/files"},
	"file_delete":                       {"DELETE /1.0/instances/{}/files"},
	"file_delete_force":                 {"DELETE /1.0/instances/{}/files"},
	"console":                           {"GET /1.0/instances/{}/console", "POST /1.0/instances/{}/console", "DELETE /1.0/instances/{}/console", "GET /1.0/operations/{}/websocket"},
	"instance_signal":                   {"POST /1.0/instances/{}/signal"},
	"instance_port_forward":             {"POST /1.0/instances/{}/port-forward"},
	"storage_volumes_rebuild":           {"POST /1.0/storage-pools/{}/volumes/{}/{}/rebuild"},
	"container_exec_recording":          {"POST /1.0/instances/{}/exec", "GET /1.0/instances/{}/logs/exec-output", "GET /1.0/instances/{}/logs/exec-output/{}"},
	"container_edit_metadata":           {"GET /1.0/instances/{}/metadata", "PUT /1.0/instances/{}/metadata", "GET /1.0/instances/{}/metadata/templates", "POST /1.0/instances/{}/metadata/templates", "DELETE /1.0/instances/{}/metadata/templates"},
	"instance_bulk_state_change":        {"PUT /1.0/instances"},
	"instance_replication":              {"GET /1.0/replicas"},
	"instances_rebuild":                 {"POST /1.0/instances/{}/rebuild"},
	"instance_image_update":             {"POST /1.0/instances/{}/update"},
	"instance_access":                   {"GET /1.0/instances/{}/access"},
	"storage_volume_state":              {"GET /1.0/storage-pools/{}/volumes/{}/{}/state"},
	"storage_volume_full":               {"GET /1.0/storage-pools/{}/volumes/{}/{}", "GET /internal/volumes/states"},
	"storage_volume_state_total":        {"GET /1.0/storage-pools/{}/volumes/{}/{}/state"},
	"custom_volume_sftp":                {"GET /1.0/storage-pools/{}/volumes/{}/{}/sftp"},
	"file_storage_volume":               {"POST /1.0/storage-pools/{}/volumes/{}/{}/files"},
	"network_allocations":               {"GET /1.0/network-allocations"},
	"network_acl":                       {"POST /1.0/network-acls"},
	"network_acls_all_projects":         {"GET /1.0/network-acls"},
	"network_address_set":               {"POST /1.0/network-address-sets"},
	"network_forward":                   {"POST /1.0/networks/{}/forwards"},
	"storage_buckets":                   {"POST /1.0/storage-pools/{}/buckets"},
	"custom_volume_backup":              {"POST /1.0/storage-pools/{}/volumes/{}/{}/backups"},
	"container_backup":                  {"POST /1.0/instances/{}/backups"},
	"metadata_configuration":            {"GET /1.0/metadata/configuration"},
}

func TestExtensionIsNamedWhereItsCallsAreThere(t *testing.T) {
	there := make(map[string]bool)
	parameter := regexp.MustCompile(`\{[^}]*\}`)
	for _, route := range Routes() {
		there[route.Method+" "+parameter.ReplaceAllString(route.Path, "{}")] = true
	}
	for extension, calls := range guarded {
		missing := slices.DeleteFunc(slices.Clone(calls), func(call string) bool { return there[call] })
		if named := slices.Contains(api.Extensions(), extension); named != (len(missing) == 0) {
			t.Errorf("%s: named %t, calls that are not there: %v", extension, named, missing)
		}
	}
}

func TestExtensionsAreNamedOnce(t *testing.T) {
	names := api.Extensions()
	slices.Sort(names)
	if unique := slices.Compact(slices.Clone(names)); !slices.Equal(unique, names) {
		t.Errorf("got %v", names)
	}
}

package api

import "fmt"

// A JoinRename gives an object of a server that joins with its data another name in the cluster. A storage pool, a network or a
// project may get the name of one of the cluster's, and is then merged with it.
type JoinRename struct {
	// Entity is storage-pool, network, project, profile, network-acl, network-address-set, storage-volume or instance. The
	// words of a plan, such as pool, are accepted too.
	Entity string `json:"entity" yaml:"entity"`
	// Project is the object's project on the joining server; empty for the default one.
	Project string `json:"project,omitempty" yaml:"project,omitempty"`
	// Name is the present name. That of a volume may be POOL/NAME.
	Name    string `json:"name" yaml:"name"`
	NewName string `json:"new_name" yaml:"new_name"`
}

// JoinDryRunPost is POST /internal/cluster/join/dry-run: a server checks a join, and changes nothing. The response is a JoinPlan.
// Incus does not have this call.
type JoinDryRunPost struct {
	ClusterPut
	// Suggest is for a dialogue that has not asked for MemberConfig yet. The plan resolves conflicts by further renames and by
	// restarts, which the user has to confirm.
	Suggest bool `json:"suggest,omitempty"`
}

// A JoinPlan says what a join does with the data of the joining server. Without KeepData it has only Conflicts.
type JoinPlan struct {
	// Instances and Volumes count those that join.
	Instances int `json:"instances"`
	Volumes   int `json:"volumes"`
	// Changes describes the objects that are not simply imported.
	Changes []JoinChange `json:"changes,omitempty"`
	// Suggested has the renames that a join needs in addition to those of the request.
	Suggested []JoinRename `json:"suggested,omitempty"`
	// Restarts counts the running instances that restart.
	Restarts int      `json:"restarts,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	// NotImported lists what the server gives up, such as "2 trusted clients".
	NotImported []string `json:"not_imported,omitempty"`
	// Conflicts are all reasons why the join would be refused, each with its remedy.
	Conflicts []Error `json:"conflicts,omitempty"`
	// Kept lists the pools and networks of the cluster that the server already has a part of, and needs no keys for.
	Kept []JoinKept `json:"kept,omitempty"`
}

// A JoinChange is one line of a JoinPlan.
type JoinChange struct {
	Entity  string `json:"entity"`
	Project string `json:"project,omitempty"`
	Name    string `json:"name"`
	Effect  string `json:"effect"`
}

// A JoinKept is a pool or network of the cluster, and the joining server's own one that becomes its part of it.
type JoinKept struct {
	// Entity and Name identify the cluster's, as in ClusterMemberConfigKey.
	Entity string `json:"entity"`
	Name   string `json:"name"`
	// ID is that of the cluster's, and OwnID that of the server's.
	ID    string `json:"id"`
	OwnID string `json:"own_id"`
}

// Counted returns a number with a regular noun, such as "1 volume" or "3 instances".
//
// Deprecated: The function is no part of the REST API, and remains for the programs that call it.
func Counted(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

// CheckKeepData rejects KeepData, Rename and AllowRestart where they would have no effect.
func (c *ClusterPut) CheckKeepData() error {
	if c.KeepData && (!c.Enabled || c.ClusterAddress == "" && c.ClusterToken == "") {
		return Errorf(BadRequest, "keep_data only applies to a join").WithHint("omit it: the first member of a cluster always keeps its data")
	}
	if !c.KeepData && (len(c.Rename) > 0 || c.AllowRestart) {
		return Errorf(BadRequest, "rename and allow_restart only apply to a join with keep_data").WithHint("add keep_data: true, or omit them")
	}
	return nil
}

package api

import (
	"fmt"
	"strings"
)

// MemberData is GET /internal/cluster/data: the resources of one server. Incus does not have this call.
type MemberData struct {
	Pools     []DataItem `json:"pools,omitempty"`
	Networks  []DataItem `json:"networks,omitempty"`
	Instances []DataItem `json:"instances,omitempty"`
	Volumes   []DataItem `json:"volumes,omitempty"`
}

// DataItem is a storage pool, network, instance or custom volume in MemberData.
type DataItem struct {
	// ID is that of a pool or network.
	ID      string `json:"id,omitempty"`
	Project string `json:"project,omitempty"`
	// Name is the ID of the root volume for an instance whose name is unknown.
	Name string `json:"name"`
	// Pool is the pool of an instance or volume. Source is the source of a pool.
	Pool   string `json:"pool,omitempty"`
	Source string `json:"source,omitempty"`
	// Unknown is true if the server has the resource, but the database has no record of it.
	Unknown bool `json:"unknown,omitempty"`
}

// String returns the name, prefixed with the project unless that is the default one.
func (d DataItem) String() string {
	if d.Project == "" || d.Project == DefaultProject {
		return d.Name
	}
	return d.Project + "/" + d.Name
}

// Describe lists the instances and volumes for display, one per indented line.
func (d *MemberData) Describe() string {
	var text strings.Builder
	for _, i := range d.Instances {
		fmt.Fprintf(&text, "  instance %s (pool %s)\n", i, i.Pool)
	}
	for _, v := range d.Volumes {
		fmt.Fprintf(&text, "  volume %s (pool %s)\n", v, v.Pool)
	}
	return text.String()
}

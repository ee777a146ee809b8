package session

import "incusd/api"

// A Message is the unit of the session protocol. Exactly one field is set, or none in a keepalive.
type Message struct {
	// Hello is the first message of a guest.
	Hello *Hello `json:"hello,omitempty"`
	// Admission is the host's reply once the guest is selected.
	Admission *Admission `json:"admission,omitempty"`
	// Progress is a human-readable status of the guest's join.
	Progress string `json:"progress,omitempty"`
	// Result is the last message of a guest that was admitted.
	Result *Result `json:"result,omitempty"`
	// End is the host's last message to a rejected guest, and gives the reason.
	End string `json:"end,omitempty"`
}

// Hello identifies a guest.
type Hello struct {
	// Name is the requested member name.
	Name string `json:"name"`
	// Address is the server's cluster address, including the port.
	Address string `json:"address"`
	// Disks are the server's empty disks.
	Disks []Disk `json:"disks,omitempty"`
	// Version is the API version.
	Version string `json:"version"`
	// KeepsData says that the server joins with its data.
	KeepsData bool `json:"keeps_data,omitempty"`
}

// A Disk is an empty disk of a server.
type Disk struct {
	Path string `json:"path"`
	Size uint64 `json:"size"` // in bytes
}

// Admission holds what a guest needs for an ordinary join.
type Admission struct {
	// Token is empty if the cluster already has a member with the guest's name: an earlier attempt may have succeeded
	// without the guest knowing.
	Token        string                       `json:"token"`
	MemberConfig []api.ClusterMemberConfigKey `json:"member_config,omitempty"`
}

// Result is the outcome of a join. Error is empty on success.
type Result struct {
	Error string `json:"error,omitempty"`
	Hint  string `json:"hint,omitempty"`
}

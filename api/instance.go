package api

import "time"

// InstanceContainer is the one type of instances that there is.
const InstanceContainer = "container"

// InstancePut is the writable part of an instance.
type InstancePut struct {
	Architecture string               `json:"architecture" yaml:"architecture"`
	Config       ConfigMap            `json:"config" yaml:"config"`
	Devices      map[string]ConfigMap `json:"devices" yaml:"devices"`
	// Ephemeral instances are deleted when they stop.
	Ephemeral bool     `json:"ephemeral" yaml:"ephemeral"`
	Profiles  []string `json:"profiles" yaml:"profiles"`
	// Stateful is always false: the state of a running container is not saved.
	Stateful    bool   `json:"stateful" yaml:"stateful"`
	Description string `json:"description" yaml:"description"`
	// Restore names a snapshot to restore, as SNAPSHOT or INSTANCE/SNAPSHOT. The fields above are then not used.
	Restore string `json:"restore,omitempty" yaml:"restore,omitempty"`
	// DiskOnly restores the root disk, and keeps the configuration.
	DiskOnly bool `json:"disk_only,omitempty" yaml:"disk_only,omitempty"`
	// OverwriteShared lets a restore replace the content of attached volumes that other instances write to. Incus does not have it.
	OverwriteShared bool `json:"overwrite_shared,omitempty" yaml:"overwrite_shared,omitempty"`
}

// Instance is a container: GET /1.0/instances/NAME.
type Instance struct {
	InstancePut `yaml:",inline"`
	CreatedAt   time.Time `json:"created_at" yaml:"created_at"`
	// ExpandedConfig and ExpandedDevices include the settings of the profiles.
	ExpandedConfig  ConfigMap            `json:"expanded_config,omitempty" yaml:"expanded_config,omitempty"`
	ExpandedDevices map[string]ConfigMap `json:"expanded_devices,omitempty" yaml:"expanded_devices,omitempty"`
	Name            string               `json:"name" yaml:"name"`
	Status          string               `json:"status" yaml:"status"`
	StatusCode      StatusCode           `json:"status_code" yaml:"status_code"`
	LastUsedAt      time.Time            `json:"last_used_at" yaml:"last_used_at"`
	// Location is the member that hosts the instance; "none" on a server that is not clustered.
	Location string `json:"location" yaml:"location"`
	Type     string `json:"type" yaml:"type"`
	Project  string `json:"project" yaml:"project"`
}

// InstanceFull is an instance with its runtime state, as listed with recursion=2.
type InstanceFull struct {
	Instance  `yaml:",inline"`
	Backups   []InstanceBackup   `json:"backups" yaml:"backups"`
	State     *InstanceState     `json:"state" yaml:"state"`
	Snapshots []InstanceSnapshot `json:"snapshots" yaml:"snapshots"`
	// SnapshotCount replaces Snapshots in a list that is requested with snapshots=count. Incus does not have it.
	SnapshotCount int `json:"snapshot_count,omitempty" yaml:"snapshot_count,omitempty"`
}

// InstancesPost creates an instance.
type InstancesPost struct {
	InstancePut   `yaml:",inline"`
	InstanceParts `yaml:",inline"`
	// Name is generated if it is empty.
	Name         string         `json:"name" yaml:"name"`
	Source       InstanceSource `json:"source" yaml:"source"`
	InstanceType string         `json:"instance_type" yaml:"instance_type"`
	Type         string         `json:"type" yaml:"type"`
	// Start starts the instance after it is created.
	Start bool `json:"start" yaml:"start"`
	// Terminal sets oci.terminal if the source is the image of an application, unless Config has that key.
	Terminal bool `json:"terminal,omitempty" yaml:"terminal,omitempty"`
}

// InstanceSource is the source of a new instance.
type InstanceSource struct {
	// Type is image, none, copy or migration.
	Type string `json:"type" yaml:"type"`
	// An image is named by its fingerprint, by an alias, or by properties that it must have.
	Fingerprint string            `json:"fingerprint,omitempty" yaml:"fingerprint,omitempty"`
	Alias       string            `json:"alias,omitempty" yaml:"alias,omitempty"`
	Properties  map[string]string `json:"properties,omitempty" yaml:"properties,omitempty"`
	// Server, if not empty, is the URL of an image server, with its Protocol and Certificate.
	Server      string `json:"server,omitempty" yaml:"server,omitempty"`
	Protocol    string `json:"protocol,omitempty" yaml:"protocol,omitempty"`
	Certificate string `json:"certificate,omitempty" yaml:"certificate,omitempty"`
	Secret      string `json:"secret,omitempty" yaml:"secret,omitempty"`
	Mode        string `json:"mode,omitempty" yaml:"mode,omitempty"`
	// Operation and Secrets, with Certificate, are the RemoteOperation that a migration in ModePull connects to.
	Operation string            `json:"operation,omitempty" yaml:"operation,omitempty"`
	Secrets   map[string]string `json:"secrets,omitempty" yaml:"secrets,omitempty"`
	// Source and Project name the instance, or INSTANCE/SNAPSHOT, to copy.
	Source       string `json:"source,omitempty" yaml:"source,omitempty"`
	Project      string `json:"project,omitempty" yaml:"project,omitempty"`
	InstanceOnly bool   `json:"instance_only,omitempty" yaml:"instance_only,omitempty"`
	// AllowInconsistent copies a running container without freezing it.
	AllowInconsistent bool `json:"allow_inconsistent,omitempty" yaml:"allow_inconsistent,omitempty"`
	// Refresh updates an existing copy.
	Refresh bool `json:"refresh,omitempty" yaml:"refresh,omitempty"`
	// RefreshExcludeOlder skips the snapshots that are older than the copy's newest.
	RefreshExcludeOlder bool `json:"refresh_exclude_older,omitempty" yaml:"refresh_exclude_older,omitempty"`
	// SharedDisks names the disk devices of a copy that mount their volumes as they are, even if other instances use those. The other
	// writable disks that a new copy has from its source get copies of their volumes; see VolumeOfCopy. A refresh replaces the content of
	// those copies, unless their disks are named here. Incus does not have this field.
	SharedDisks []string `json:"shared_disks,omitempty" yaml:"shared_disks,omitempty"`
}

// InstancePost renames an instance or, with Migration, moves it. The parameter target names the member or @group that it
// moves to. Empty fields keep their value.
type InstancePost struct {
	Name      string `json:"name" yaml:"name"`
	Migration bool   `json:"migration" yaml:"migration"`
	// Live asks to keep the runtime state of a running container, which is refused. Refresh permits restarting it instead.
	Live    bool `json:"live,omitempty" yaml:"live,omitempty"`
	Refresh bool `json:"refresh,omitempty" yaml:"refresh,omitempty"`
	// Restart permits the rename of a running container, which is shut down and started again. If the rename or the start fails, it
	// is started under its former name. Incus does not have this field.
	Restart bool `json:"restart,omitempty" yaml:"restart,omitempty"`
	// InstanceOnly leaves out the snapshots.
	InstanceOnly bool   `json:"instance_only,omitempty" yaml:"instance_only,omitempty"`
	Pool         string `json:"pool,omitempty" yaml:"pool,omitempty"`
	Project      string `json:"project,omitempty" yaml:"project,omitempty"`
	// Config is merged into the configuration, Devices replace those of the same name, and Profiles, unless nil, all profiles.
	Config   ConfigMap            `json:"Config,omitempty" yaml:"config,omitempty"`
	Devices  map[string]ConfigMap `json:"Devices,omitempty" yaml:"devices,omitempty"`
	Profiles []string             `json:"Profiles,omitzero" yaml:"profiles,omitempty"`
	// KillAfter, if set, kills a container that has not shut down after that many seconds.
	KillAfter *int `json:"kill_after,omitempty" yaml:"kill_after,omitempty"`
}

// InstanceRebuildPost replaces an instance's root file system.
type InstanceRebuildPost struct {
	Source InstanceSource `json:"source" yaml:"source"`
}

// InstanceStatePut starts, stops, restarts, freezes or unfreezes an instance.
type InstanceStatePut struct {
	Action string `json:"action" yaml:"action"`
	// Timeout is in seconds. Without one, or with a negative one, it is 600.
	Timeout  *int `json:"timeout,omitempty" yaml:"timeout,omitempty"`
	Force    bool `json:"force" yaml:"force"`
	Stateful bool `json:"stateful" yaml:"stateful"`
	// ForMove marks a stop as part of a move to another cluster. It then waits and kills as a move does, whatever Timeout says, and
	// after a failure the instance stays wanted. KillAfter is that of InstancePost, and requires ForMove.
	ForMove   bool `json:"for_move,omitempty" yaml:"for_move,omitempty"`
	KillAfter *int `json:"kill_after,omitempty" yaml:"kill_after,omitempty"`
}

// InstancesPut changes the state of all instances of a project.
type InstancesPut struct {
	State *InstanceStatePut `json:"state" yaml:"state"`
}

// InstanceState is the runtime state of an instance: GET /1.0/instances/NAME/state.
type InstanceState struct {
	Status     string     `json:"status" yaml:"status"`
	StatusCode StatusCode `json:"status_code" yaml:"status_code"`
	// Disk is keyed by device name, and Network by interface name in the container.
	Disk      map[string]InstanceStateDisk    `json:"disk" yaml:"disk"`
	Memory    InstanceStateMemory             `json:"memory" yaml:"memory"`
	Network   map[string]InstanceStateNetwork `json:"network" yaml:"network"`
	PID       int64                           `json:"pid" yaml:"pid"`
	Processes int64                           `json:"processes" yaml:"processes"`
	CPU       InstanceStateCPU                `json:"cpu" yaml:"cpu"`
	StartedAt time.Time                       `json:"started_at" yaml:"started_at"`
	OSInfo    *struct{}                       `json:"os_info" yaml:"os_info"` // for virtual machines
	// Health is nil unless the container runs and has a health check. Restarts is nil without recent automatic restarts.
	Health   *InstanceHealth   `json:"health,omitempty" yaml:"health,omitempty"`
	Restarts *InstanceRestarts `json:"restarts,omitempty" yaml:"restarts,omitempty"`
	// LastExit is set for an application container that has exited before. Incus does not have it.
	LastExit *InstanceExit `json:"last_exit,omitempty" yaml:"last_exit,omitempty"`
	// Outage says why the container does not run, or is fenced, although nobody has stopped it. Incus does not have it.
	Outage string `json:"outage,omitempty" yaml:"outage,omitempty"`
}

// InstanceStateDisk is in bytes. Usage is -1 where the storage driver cannot tell; Total is 0 without a limit.
type InstanceStateDisk struct {
	Usage int64 `json:"usage" yaml:"usage"`
	Total int64 `json:"total" yaml:"total"`
}

// InstanceStateCPU is CPU time in nanoseconds. AllocatedTime is the time available per second.
type InstanceStateCPU struct {
	Usage         int64 `json:"usage" yaml:"usage"`
	AllocatedTime int64 `json:"allocated_time" yaml:"allocated_time"`
}

// InstanceStateMemory is in bytes.
type InstanceStateMemory struct {
	Usage         int64 `json:"usage" yaml:"usage"`
	UsagePeak     int64 `json:"usage_peak" yaml:"usage_peak"`
	Total         int64 `json:"total" yaml:"total"`
	SwapUsage     int64 `json:"swap_usage" yaml:"swap_usage"`
	SwapUsagePeak int64 `json:"swap_usage_peak" yaml:"swap_usage_peak"`
}

// InstanceStateNetwork is an interface in a container.
type InstanceStateNetwork struct {
	Addresses []InstanceStateAddress `json:"addresses" yaml:"addresses"`
	Counters  InstanceStateCounters  `json:"counters" yaml:"counters"`
	Hwaddr    string                 `json:"hwaddr" yaml:"hwaddr"`
	// HostName is the host-side interface; empty if there is none.
	HostName string `json:"host_name" yaml:"host_name"`
	MTU      int    `json:"mtu" yaml:"mtu"`
	State    string `json:"state" yaml:"state"`
	Type     string `json:"type" yaml:"type"`
}

// InstanceStateAddress is an address of an interface. Netmask is the length of the prefix.
type InstanceStateAddress struct {
	Family  string `json:"family" yaml:"family"`
	Address string `json:"address" yaml:"address"`
	Netmask string `json:"netmask" yaml:"netmask"`
	Scope   string `json:"scope" yaml:"scope"`
}

// InstanceStateCounters are the traffic counters since the container started.
type InstanceStateCounters struct {
	BytesReceived          int64 `json:"bytes_received" yaml:"bytes_received"`
	BytesSent              int64 `json:"bytes_sent" yaml:"bytes_sent"`
	PacketsReceived        int64 `json:"packets_received" yaml:"packets_received"`
	PacketsSent            int64 `json:"packets_sent" yaml:"packets_sent"`
	ErrorsReceived         int64 `json:"errors_received" yaml:"errors_received"`
	ErrorsSent             int64 `json:"errors_sent" yaml:"errors_sent"`
	PacketsDroppedOutbound int64 `json:"packets_dropped_outbound" yaml:"packets_dropped_outbound"`
	PacketsDroppedInbound  int64 `json:"packets_dropped_inbound" yaml:"packets_dropped_inbound"`
}

// InstanceExecPost runs a command in a container.
type InstanceExecPost struct {
	Command []string `json:"command" yaml:"command"`
	// WaitForWS delays the command until the client has opened a WebSocket for each of its streams.
	WaitForWS    bool              `json:"wait-for-websocket" yaml:"wait-for-websocket"`
	Interactive  bool              `json:"interactive" yaml:"interactive"`
	Environment  map[string]string `json:"environment" yaml:"environment"`
	Width        int               `json:"width" yaml:"width"`
	Height       int               `json:"height" yaml:"height"`
	RecordOutput bool              `json:"record-output" yaml:"record-output"`
	User         uint32            `json:"user" yaml:"user"`
	Group        uint32            `json:"group" yaml:"group"`
	Cwd          string            `json:"cwd" yaml:"cwd"`
}

// InstanceConsolePost attaches a client to the console of a container.
type InstanceConsolePost struct {
	Width  int `json:"width" yaml:"width"`
	Height int `json:"height" yaml:"height"`
	// Type is console, which is the default, or ConsoleTypeLog.
	Type string `json:"type" yaml:"type"`
	// Force takes the console over from another client.
	Force bool `json:"force" yaml:"force"`
	// Tail is the number of earlier lines with which the type log begins. Without it, there is no limit.
	Tail *int `json:"tail,omitempty" yaml:"tail,omitempty"`
}

// InstanceExecControl is a client's message on the control WebSocket of a command.
type InstanceExecControl struct {
	// Command is window-resize, with Args width and height, or signal.
	Command string            `json:"command" yaml:"command"`
	Args    map[string]string `json:"args" yaml:"args"`
	Signal  int               `json:"signal" yaml:"signal"`
}

// InstancePortForwardPost asks for a TCP connection from inside an instance.
type InstancePortForwardPost struct {
	// Address is an IP address as the instance sees it. The default is 127.0.0.1.
	Address string `json:"address" yaml:"address"`
	Port    int    `json:"port" yaml:"port"`
}

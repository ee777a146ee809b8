package state

import "time"

// These are the limits that Apply enforces. All members must enforce the same ones, so a changed limit takes effect
// only when all members support it; see Feature.
const (
	// ClaimTime is how long a claim on a token is valid if the server is not admitted.
	ClaimTime = 10 * time.Minute
	// JoinTime is how long an admitted member may take before the leader may remove it.
	JoinTime = 2 * time.Minute
	// TombstoneTime and MaxTombstones bound for how long, and how many, ended tokens are retained.
	TombstoneTime = 7 * 24 * time.Hour
	MaxTombstones = 1000
	// MaxTokens bounds the live tokens.
	MaxTokens = 10000
	// MaxRequests bounds the number of applied requests kept for deduplication, and MaxResultBytes the total size of
	// their IDs and results. The oldest are evicted first.
	MaxRequests    = 8192
	MaxResultBytes = 4 << 20
	// MaxErrorText bounds the message and the hint of a rejection, in bytes; longer ones are truncated.
	MaxErrorText = 2 << 10
	// MaxRetired bounds how many IDs are retained that must not be used again.
	MaxRetired = 10000
	// MaxCertificates bounds the trusted certificates of clients.
	MaxCertificates = 10000
	// MaxCertificateText bounds the name and the description of a trusted certificate, and
	// its projects together, in bytes.
	MaxCertificateText = 16 << 10
	// MaxEntities bounds the number of pools and networks together. MaxVolumes, MaxProfiles and MaxProjects bound the
	// numbers of volumes, profiles and projects.
	MaxEntities = 1000
	MaxVolumes  = 10000
	MaxProfiles = 10000
	MaxProjects = 1000
	// MaxImages and MaxImageAliases bound the images, and the aliases of images, of all projects.
	MaxImages       = 10000
	MaxImageAliases = 10000
	// MaxInstances bounds the instances.
	MaxInstances = 10000
	// MaxGroups bounds the cluster groups.
	MaxGroups = 1000
	// MaxDevices bounds the devices of a profile.
	MaxDevices = 1000
	// MaxConfigKeys bounds the number of keys in a configuration, and MaxConfigValue the size of one value in bytes.
	MaxConfigKeys  = 10000
	MaxConfigValue = 64 << 10
	// MaxConfigSize bounds the keys and values of the configuration together, in bytes, so that it fits into one
	// request.
	MaxConfigSize = 2 << 20
	// MaxEntityConfig bounds the description and the cluster-wide keys of a pool, network or volume together.
	// MaxPartConfig bounds the keys that are specific to one member. Both count keys and values, in bytes.
	MaxEntityConfig = 256 << 10
	MaxPartConfig   = 16 << 10
	// MaxReason bounds a member's failure message, in bytes; longer ones are truncated.
	MaxReason = 1000
	// MaxEntityRow bounds the row of a pool, network or volume with the parts of all members, in bytes of JSON. It
	// must stay well below maxLine: a snapshot with a longer row could not be read any more.
	MaxEntityRow = 4 << 20
	// MaxCommand bounds the body of one command in bytes of JSON, and so every object that a command writes as a
	// whole.
	MaxCommand = 4 << 20
	// maxKeyText bounds IDs, hashes, fingerprints, addresses and names of keys, in bytes.
	maxKeyText = 256
)

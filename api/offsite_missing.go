package api

// Causes of a MissingItem.
const (
	// MissingNoData is a record without data.
	MissingNoData = "no-data"
	// MissingLost was dropped with its member.
	MissingLost = "lost"
	// MissingNewer was first backed up after the state from which the cluster was restored.
	MissingNewer = "newer"
	// MissingUncertain was lost with a member that release 0.4.0 or earlier has removed, or else deleted.
	MissingUncertain = "uncertain"
	// MissingUnavailable is on a member that does not respond, or in a pool that is unavailable.
	MissingUnavailable = "unavailable"
	// MissingUndecided is a record whose member has yet to look for its data.
	MissingUndecided = "undecided"
)

// A MissingPlan says what a cluster lacks, and how to restore that: GET /1.0/backup-missing.
type MissingPlan struct {
	// Items are in the order in which to restore them. Those with a problem come last.
	Items []MissingItem `json:"items" yaml:"items"`
	// Unreadable has the error of each repository that could not be listed, by name. Further items may then be missing.
	Unreadable map[string]string `json:"unreadable,omitempty" yaml:"unreadable,omitempty"`
	// Foreign counts the instances and volumes of other clusters that have backups, and have not been restored here.
	Foreign int `json:"foreign,omitempty" yaml:"foreign,omitempty"`
}

// A MissingItem is an instance or a custom volume that a cluster lacks. It has either a Restore or a Problem.
type MissingItem struct {
	Project       string `json:"project" yaml:"project"`
	BackupSubject `yaml:",inline"`
	// Cause is no-data, lost, newer, uncertain, unavailable or undecided.
	Cause string `json:"cause" yaml:"cause"`
	// Location is the name of the member that has or had it; empty if that is unknown.
	Location string          `json:"location,omitempty" yaml:"location,omitempty"`
	Restore  *MissingRestore `json:"restore,omitempty" yaml:"restore,omitempty"`
	// NoBackup is true if no listed repository has a backup of it.
	NoBackup bool `json:"no_backup,omitempty" yaml:"no_backup,omitempty"`
	// Problem is a sentence that says why it cannot be restored now, and Hint the next step.
	Problem string `json:"problem,omitempty" yaml:"problem,omitempty"`
	Hint    string `json:"hint,omitempty" yaml:"hint,omitempty"`
}

// A MissingRestore is the request that restores a MissingItem, in the item's project.
type MissingRestore struct {
	Backup OffsiteBackup      `json:"backup" yaml:"backup"`
	Post   OffsiteRestorePost `json:"post" yaml:"post"`
	// Target is the member to restore on; empty if the server chooses it.
	Target string `json:"target,omitempty" yaml:"target,omitempty"`
	// Needs has the subject IDs of earlier items. If the restore of one has failed, this request must not be sent.
	Needs []string `json:"needs,omitempty" yaml:"needs,omitempty"`
	// Warning says how the result differs from what was lost, or from the backup.
	Warning string `json:"warning,omitempty" yaml:"warning,omitempty"`
}

// HasRecord reports whether the cluster state has the instance or volume. Only an item without a record can be dismissed.
func (m MissingItem) HasRecord() bool {
	return m.Cause != MissingLost && m.Cause != MissingNewer && m.Cause != MissingUncertain
}

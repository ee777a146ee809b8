package api

import (
	"maps"
	"net/http"
	"slices"
)

// A Reason says why something was refused. It is a stable code, which is the same in the API, in the command line and
// in events. A Reason is also an error, so errors.Is(err, api.TokenExpired) finds it in any wrapped error.
type Reason string

// All reasons of this product. The table reasons has the status, text and next step of each.
const (
	BadRequest        Reason = "bad_request"
	NotAuthorized     Reason = "not_authorized"
	NotFound          Reason = "not_found"
	Conflict          Reason = "conflict"
	PreconditionFail  Reason = "precondition_failed"
	NotImplemented    Reason = "not_implemented"
	TooLarge          Reason = "too_large"
	TooMany           Reason = "too_many"
	Internal          Reason = "internal"
	Unavailable       Reason = "unavailable"
	ShuttingDown      Reason = "shutting_down"
	NoQuorum          Reason = "no_quorum"
	MemberBehind      Reason = "member_behind"
	RepositoryFailed  Reason = "repository_failed"
	OutcomeUnknown    Reason = "outcome_unknown"
	Timeout           Reason = "timeout"
	OperationCanceled Reason = "canceled"
	StoreDamaged      Reason = "store_damaged"
	StoreTooNew       Reason = "store_too_new"
	DiskFull          Reason = "disk_full"
	NotClustered      Reason = "not_clustered"
	AlreadyClustered  Reason = "already_clustered"
	NoAddress         Reason = "no_address"
	AddressInvalid    Reason = "address_invalid"
	AddressTaken      Reason = "address_taken"
	AddressUnreach    Reason = "address_unreachable"
	AddressInUse      Reason = "address_in_use"
	NameInvalid       Reason = "name_invalid"
	NameTaken         Reason = "name_taken"
	MemberNotFound    Reason = "member_not_found"
	MemberOffline     Reason = "member_offline"
	MemberRemoved     Reason = "member_removed"
	CannotLead        Reason = "cannot_lead"
	MemberOnline      Reason = "member_online"
	MemberWitness     Reason = "member_witness"
	LastMember        Reason = "last_member"
	QuorumNeeded      Reason = "quorum_needed"
	MemberFenced      Reason = "member_fenced"
	MemberCopied      Reason = "member_copied"
	ConfigInvalid     Reason = "config_invalid"
	TokenMalformed    Reason = "token_malformed"
	TokenUnknown      Reason = "token_unknown"
	TokenUsed         Reason = "token_used"
	TokenClaimed      Reason = "token_claimed"
	TokenRevoked      Reason = "token_revoked"
	TokenExpired      Reason = "token_expired"
	TokenWrongName    Reason = "token_wrong_name"
	TokenNotClaimed   Reason = "token_not_claimed"
	FingerprintMatch  Reason = "fingerprint_mismatch"
	NoMemberReachable Reason = "no_member_reachable"
	CertInvalid       Reason = "certificate_invalid"
	CertTaken         Reason = "certificate_taken"
	ClockSkew         Reason = "clock_skew"
	VersionTooOld     Reason = "version_too_old"
	UpgradeUnfinished Reason = "upgrade_unfinished"
	JoinRunning       Reason = "join_running"
	JoinRefused       Reason = "join_refused"
	JoinAborted       Reason = "join_aborted"
	DriverUnavailable Reason = "driver_unavailable"
	CopyDiffers       Reason = "copy_differs"
	SourceUnreadable  Reason = "source_unreadable"
	InUse             Reason = "in_use"
	NotOwner          Reason = "not_owner"
	NoData            Reason = "no_data"
	VolumeAmbiguous   Reason = "volume_ambiguous"
	NotPermitted      Reason = "not_permitted"
	EntityFailed      Reason = "entity_failed"
	PasswordWrong     Reason = "password_wrong"
	PasswordUnset     Reason = "password_unset"
	ProjectLimit      Reason = "project_limit"
	ProjectRestricted Reason = "project_restricted"
)

type reasonInfo struct {
	status     int
	text, hint string
}

// reasons has the status, text and next step of each Reason. They are written nowhere else. A text that
// state.Store.Apply returns is stored in the replicated state, and must not change once it is released.
var reasons = map[Reason]reasonInfo{
	BadRequest:        {http.StatusBadRequest, "Bad request", "correct the request; the message names the invalid part"},
	NotAuthorized:     {http.StatusForbidden, "not authorized", "use the unix socket as root, or an unrestricted trusted client"},
	NotFound:          {http.StatusNotFound, "not found", "check the name or path"},
	Conflict:          {http.StatusConflict, "Conflict", "choose another name, or check whether the conflicting object is still needed"},
	PreconditionFail:  {http.StatusPreconditionFailed, "ETag doesn't match", "fetch the object again, reapply your change, and send it with the new ETag"},
	NotImplemented:    {http.StatusNotImplemented, "not implemented", "see docs/reference/compatibility.md for the supported features"},
	TooLarge:          {http.StatusRequestEntityTooLarge, "Request too large", "shorten or split the item that the message names; docs/reference/limits.md lists all limits"},
	TooMany:           {http.StatusTooManyRequests, "Too many requests", "wait a moment and try again"},
	Internal:          {http.StatusInternalServerError, "Internal error", "check the daemon log on the member that handled the request"},
	Unavailable:       {http.StatusServiceUnavailable, "Service unavailable", "try again in a moment"},
	ShuttingDown:      {http.StatusServiceUnavailable, "Incus is shutting down", "retry after the daemon has restarted, or use another member"},
	NoQuorum:          {http.StatusServiceUnavailable, "No quorum", "start the unreachable members; incus cluster doctor lists them and any other problems"},
	MemberBehind:      {http.StatusServiceUnavailable, "This member is behind the cluster", "try again in a moment; if it stays behind, check its disk and its network with incus cluster doctor"},
	RepositoryFailed:  {http.StatusBadGateway, "The backup repository has failed", "an administrator finds the cause with incus backup repo show NAME"},
	OutcomeUnknown:    {http.StatusGatewayTimeout, "Outcome unknown", "check whether the change was applied before you retry"},
	Timeout:           {http.StatusGatewayTimeout, "Timed out", "try again; if the problem persists, check incus cluster list for offline members"},
	OperationCanceled: {http.StatusConflict, "The operation was canceled", "repeat the request to complete it"},
	StoreDamaged:      {http.StatusInternalServerError, "The replicated store is damaged", "stop incusd and move its INCUS_DIR aside; keep it, because it may contain volumes. If other members remain, start incusd and rejoin with a token from: incus cluster replace NAME. Do not restore an older copy of its files, which lacks votes and committed changes. If no member remains: incus admin cluster restore"},
	StoreTooNew:       {http.StatusInternalServerError, "The replicated store was written by a newer version", "install the version that the message names, or a later one; for a downgrade, see docs/how-to/upgrade.md"},
	DiskFull:          {http.StatusInsufficientStorage, "No space left on the disk of the store", "free space on the disk that holds the state directory, then try again"},
	NotClustered:      {http.StatusBadRequest, "This server is not clustered", "form a cluster first: incus admin init, or incus cluster enable NAME"},
	AlreadyClustered:  {http.StatusBadRequest, "This server is already clustered", "nothing to do; see incus cluster list"},
	NoAddress:         {http.StatusBadRequest, "No cluster.https_address config is set on this member", "set one: incus config set core.https_address=ADDRESS:8443"},
	AddressInvalid:    {http.StatusBadRequest, "Invalid address", "give an IP address or DNS name that other members can reach, and a port"},
	AddressTaken:      {http.StatusConflict, "The cluster already has a member with that address", "use another address or port"},
	AddressUnreach:    {http.StatusBadRequest, "The address cannot be reached", "check the address, the port and the firewalls between the servers, in both directions"},
	AddressInUse:      {http.StatusBadRequest, "Cannot listen on the address", "choose a local address and port that are not in use"},
	NameInvalid:       {http.StatusBadRequest, "Invalid name", "use at most 64 letters, digits, dots, dashes and underscores, with a letter or digit at both ends"},
	NameTaken:         {http.StatusConflict, "The cluster already has a member with that name", "choose another name; to replace a dead member, join with a token from: incus cluster replace NAME"},
	MemberNotFound:    {http.StatusNotFound, "Cluster member not found", "see incus cluster list for the names"},
	MemberOffline:     {http.StatusServiceUnavailable, "Cluster member is offline", "start that member, or use another one"},
	CannotLead:        {http.StatusBadRequest, "The member cannot become the leader", "choose an online voter; incus cluster role explain shows the role of each member"},
	MemberRemoved:     {http.StatusForbidden, "This server was removed from the cluster", "to rejoin with its instances and volumes, run incus cluster replace NAME on a member, then incus admin init with that token on this server"},
	MemberOnline:      {http.StatusConflict, "Cluster member is online", "shut that server down permanently, and wait until incus cluster list shows it as offline"},
	MemberWitness:     {http.StatusBadRequest, "Cluster member is a witness", "choose a member that incus cluster list shows without the role witness"},
	LastMember:        {http.StatusBadRequest, "Member is the only member in the cluster", "to disable clustering and keep its data: incus admin cluster disable"},
	QuorumNeeded:      {http.StatusConflict, "The cluster would have no quorum", "start the members that the message names, or add another one, and try again"},
	MemberFenced:      {http.StatusServiceUnavailable, "This member was fenced by a recovery of its cluster", "wait a minute: it rejoins the recovered cluster automatically if it can. If it remains fenced, run incus cluster replace NAME on a member, then incus admin init with that token on this server; it keeps its instances and volumes"},
	MemberCopied:      {http.StatusConflict, "This server is a copy of a running member", "to make this a new server, stop incusd, move its INCUS_DIR aside and start it again. To keep it as the member, shut the original down permanently and restart this one"},
	ConfigInvalid:     {http.StatusBadRequest, "Invalid configuration", "see docs/reference/configuration.md for keys and values, and docs/how-to/storage.md and docs/how-to/networks.md for pools and networks"},
	TokenMalformed:    {http.StatusBadRequest, "Invalid join token", "copy the whole token, as incus cluster add printed it"},
	TokenUnknown:      {http.StatusForbidden, "No matching cluster join operation found", "this cluster never issued the token, or it became invalid more than a week ago; issue another: incus cluster add NAME"},
	TokenUsed:         {http.StatusForbidden, "Join token has been used", "issue another: incus cluster add NAME"},
	TokenClaimed:      {http.StatusForbidden, "Join token is being used by another server", "wait for that join to finish, or issue another: incus cluster add NAME"},
	TokenRevoked:      {http.StatusForbidden, "Join token has been revoked", "use the newer token for that name if there is one, or issue another: incus cluster add NAME"},
	TokenExpired:      {http.StatusForbidden, "Join token has expired", "issue another: incus cluster add NAME"},
	TokenWrongName:    {http.StatusForbidden, "Join token is for another member name", "join under the name that the token was issued for"},
	TokenNotClaimed:   {http.StatusForbidden, "No join token has been redeemed for this server's certificate", "restart the join with a token: incus cluster add NAME"},
	FingerprintMatch:  {http.StatusForbidden, "Certificate fingerprint mismatch between join token and cluster member", "if the cluster key was rotated, get the updated token from incus cluster list-tokens on a member; otherwise the connection may be intercepted"},
	NoMemberReachable: {http.StatusServiceUnavailable, "Unable to connect to any of the cluster members specified in join token", "check that this server can reach the addresses named in the message; if the members are behind NAT, set cluster.mesh=true there, and issue a token with --address"},
	CertInvalid:       {http.StatusBadRequest, "Invalid certificate", "send a currently valid certificate as PEM or base64 DER"},
	CertTaken:         {http.StatusConflict, "Certificate already in trust store", "nothing to do, or remove the certificate first"},
	ClockSkew:         {http.StatusBadRequest, "The clocks of the two servers differ too much", "synchronize the clocks, for example with NTP"},
	UpgradeUnfinished: {http.StatusServiceUnavailable, "The cluster is being upgraded", "upgrade incusd on all members, then try again; incus cluster doctor names those with an older version"},
	VersionTooOld:     {http.StatusBadRequest, "The joining server is older than the cluster", "install the version that the message names"},
	JoinRunning:       {http.StatusConflict, "Another bootstrap or join is running on this server", "wait for it to finish: incus operation list"},
	JoinRefused:       {http.StatusBadRequest, "The cluster refused this server", "fix all listed problems, then try again with the same token"},
	NoData:            {http.StatusConflict, "The instance or volume has a record, but no data", "see incus cluster doctor, which lists such records and the ways to restore them"},
	NotOwner:          {http.StatusConflict, "The instance belongs to another cluster member", "try again; incus list shows its member"},
	DriverUnavailable: {http.StatusBadRequest, "The driver isn't available on this host", "install the missing dependency, or choose another driver; incus info lists the available drivers"},
	CopyDiffers:       {http.StatusInternalServerError, "The copy differs from its source", "the source is intact; check the disks and the kernel log of the target, then try again"},
	SourceUnreadable:  {http.StatusInternalServerError, "The source of a copy cannot be read", "check its disks and its kernel log; restore the file from a snapshot, a replica or an export, or delete it"},
	InUse:             {http.StatusBadRequest, "The object is in use", "detach it from the objects that use it; its used_by field lists them"},
	VolumeAmbiguous:   {http.StatusInternalServerError, "More than one cluster member has a volume of that name", "specify the member that holds the volume: --target MEMBER, or target= in the API"},
	NotPermitted:      {http.StatusForbidden, "The daemon lacks the required privileges on this host", "run incusd as root"},
	EntityFailed:      {http.StatusInternalServerError, "The change failed on some members", "fix the reported problem on those members, then run the same command again"},
	PasswordWrong:     {http.StatusForbidden, "Wrong cluster trust password", "ask the cluster's administrator for the password, or for a token: incus cluster add NAME"},
	PasswordUnset:     {http.StatusForbidden, "The cluster has no trust password", "set one: incus config set core.trust_password=PASSWORD, or join with a token: incus cluster add NAME"},
	ProjectLimit:      {http.StatusForbidden, "The project has reached a limit", "incus project info NAME shows the usage; free some resources, or ask an administrator to raise the limit"},
	ProjectRestricted: {http.StatusForbidden, "The project's restrictions forbid the request", "an administrator can allow it with one of the project's restricted.* keys"},
	JoinAborted:       {http.StatusConflict, "The join was aborted", "try again; if the token was revoked, issue another: incus cluster add NAME"},
}

// Error returns the reason's own text.
func (r Reason) Error() string {
	if info, ok := reasons[r]; ok {
		return info.text
	}
	return string(r)
}

// Status returns the HTTP status of the reason; 500 for an unknown one.
func (r Reason) Status() int {
	if info, ok := reasons[r]; ok {
		return info.status
	}
	return http.StatusInternalServerError
}

// Hint returns what to do next.
func (r Reason) Hint() string { return reasons[r].hint }

// Reasons lists all reasons in alphabetical order.
func Reasons() []Reason { return slices.Sorted(maps.Keys(reasons)) }

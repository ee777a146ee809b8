package state

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// A Store holds one member's replica of the tables. Only one of Apply, SetServers and Restore runs at a time; readers
// never wait.
type Store struct {
	mu   sync.Mutex // held while the tables are changed
	db   *memdb.MemDB
	view atomic.Pointer[View]
	// requestSeqs maps the ID of each request in the current view to its Seq. Only Apply reads it.
	requestSeqs map[string]uint64
}

// New returns an empty store.
func New() *Store {
	s := &Store{db: newDB(), requestSeqs: map[string]uint64{}}
	s.view.Store(&View{db: s.db, txn: s.db.Txn(false), changes: noChanges(), endpointChanges: noChanges(), changed: make(chan struct{}), membersChanged: make(chan struct{}), entitiesChanged: make(chan struct{})})
	return s
}

// View returns the tables as they are after the last applied entry. It never blocks.
func (s *Store) View() *View { return s.view.Load() }

// Apply applies one entry. It returns one Result per command, and the events that
// follow. Entries come in the order of their indexes.
//
// An error means that this member must stop: the entry cannot be read, or has a kind
// or version of command that this build does not know (api.StoreDamaged,
// api.StoreTooNew), or was applied before. Nothing was changed then.
func (s *Store) Apply(index, term uint64, entry []byte) ([]Result, []Event, error) {
	steps, err := decodeSteps(entry)
	if err != nil {
		return nil, nil, fmt.Errorf("apply entry %d: %w", index, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.view.Load()
	if index <= v.index {
		return nil, nil, fmt.Errorf("apply entry %d: the applied index is already %d", index, v.index)
	}
	b := s.newBatch()
	results := make([]Result, len(steps))
	for i, st := range steps {
		results[i] = b.run(st)
		results[i].Err = reword(results[i].Err)
	}
	next := &View{txn: s.db.Txn(false), index: index, term: term, servers: v.servers, counts: b.counts, logs: b.logs, changes: v.changes.with(b.changed)}
	next.endpointChanges = v.endpointChanges.with(b.changedEndpoints)
	s.publish(next, b.topics)
	return results, b.events, nil
}

// SetServers records Raft's committed configuration, from which the API reports the voters. It is not an entry, and
// does not change the index.
func (s *Store) SetServers(servers []Server) {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := *s.view.Load()
	old := next.servers
	if next.servers = sortedServers(servers); !slices.Equal(old, next.servers) {
		s.publish(&next, topicMembers)
	}
}

// publish replaces the current view with v, and wakes the watchers of topics.
func (s *Store) publish(v *View, topics topic) {
	old := s.view.Load()
	v.db = s.db
	v.changed, v.membersChanged, v.entitiesChanged = old.changed, old.membersChanged, old.entitiesChanged
	if topics != topicNone {
		v.changed = make(chan struct{})
	}
	if topics&topicMembers != 0 {
		v.membersChanged = make(chan struct{})
	}
	if topics&(topicMembers|topicEntities) != 0 {
		v.entitiesChanged = make(chan struct{})
	}
	s.view.Store(v)
	if topics != topicNone {
		close(old.changed)
	}
	if topics&topicMembers != 0 {
		close(old.membersChanged)
	}
	if topics&(topicMembers|topicEntities) != 0 {
		close(old.entitiesChanged)
	}
}

// A version is one body schema of a command kind, with the function that applies it.
type version struct {
	accepts func(body any) bool
	decode  func(data json.RawMessage) (step, error)
	// first is the command version that introduced it; 0 means the first.
	first int
}

// since sets the command version that introduced a kind, if that was not the first.
func (v version) since(first int) version {
	v.first = first
	return v
}

// A versionedBody has fields that a later command version introduced. requiredVersion returns the version that every
// member must support for the fields that are set.
type versionedBody interface{ requiredVersion() int }

// An action validates a command against the tables and applies it. It returns the command's value, or an error that
// rejects the command.
type action func(tx *transaction) (any, error)

// bodyOf returns the version with body type B and the given apply function.
func bodyOf[B any](apply func(*transaction, *B) (any, error)) version {
	return version{
		accepts: func(body any) bool {
			switch body.(type) {
			case B, *B:
				return true
			}
			return false
		},
		decode: func(data json.RawMessage) (step, error) {
			b := new(B)
			if err := decodeStrict(data, b); err != nil {
				return step{}, err
			}
			st := step{body: b, do: func(tx *transaction) (any, error) { return apply(tx, b) }}
			if n, ok := any(b).(versionedBody); ok {
				st.requiredVersion = n.requiredVersion()
			}
			return st, nil
		},
	}
}

// kinds holds the versions of each kind, from 1. Members of different builds apply the same log, so the effect of a
// command must never change. A new rule, kind or field takes effect only when all members support it; see
// transaction.supports.
var kinds = map[string][]version{
	KindAuditRecord:       {bodyOf(applyAuditRecord).since(2)},
	KindClusterInit:       {bodyOf(applyClusterInit)},
	KindClusterEnable:     {bodyOf(applyClusterEnable)},
	KindLeaderElected:     {bodyOf(applyLeaderElected)},
	KindLeaderSweep:       {bodyOf(applyLeaderSweep)},
	KindMemberUpdate:      {bodyOf(applyMemberUpdate)},
	KindMemberCert:        {bodyOf(applyMemberCertificate)},
	KindMemberAddress:     {bodyOf(applyMemberAddress)},
	KindMemberRename:      {bodyOf(applyMemberRename)},
	KindMemberLiveness:    {bodyOf(applyMemberLiveness)},
	KindMemberRole:        {bodyOf(applyMemberRole)},
	KindMemberStopping:    {bodyOf(applyMemberStopping)},
	KindMemberMaintenance: {bodyOf(applyMemberMaintenance)},
	KindMemberAdmit:       {bodyOf(applyMemberAdmit)},
	KindMemberActivate:    {bodyOf(applyMemberActivate)},
	KindMemberAbort:       {bodyOf(applyMemberAbort)},
	KindMemberRemove:      {bodyOf(applyMemberRemove)},
	KindMemberLeave:       {bodyOf(applyMemberLeave)},
	KindClusterDisable:    {bodyOf(applyClusterDisable)},
	KindClusterCert:       {bodyOf(applyClusterCertificate)},
	KindClusterRecover:    {bodyOf(applyClusterRecover)},
	KindClusterRestore:    {bodyOf(applyClusterRestore)},
	KindClusterUpgrade:    {bodyOf(applyClusterUpgrade)},
	KindMemberReadmit:     {bodyOf(applyMemberReadmit)},
	KindTokenIssue:        {bodyOf(applyTokenIssue)},
	KindTokenClaim:        {bodyOf(applyTokenClaim)},
	KindTokenRevoke:       {bodyOf(applyTokenRevoke)},
	KindConfigSet:         {bodyOf(applyConfigSet)},
	KindCertificateAdd:    {bodyOf(applyCertificateAdd)},
	KindCertificateUpdate: {bodyOf(applyCertificateUpdate)},
	KindTokenInvite:       {bodyOf(applyTokenInvite)},
	KindTokenRedeem:       {bodyOf(applyTokenRedeem)},
	KindCertificateRemove: {bodyOf(applyCertificateRemove)},
	KindEntityDefine:      {bodyOf(applyEntityDefine)},
	KindEntityCreate:      {bodyOf(applyEntityCreate)},
	KindEntityUpdate:      {bodyOf(applyEntityUpdate)},
	KindEntityRename:      {bodyOf(applyEntityRename)},
	KindEntityDelete:      {bodyOf(applyEntityDelete)},
	KindEntityReport:      {bodyOf(applyEntityReport)},
	KindOverlayReport:     {bodyOf(applyOverlayReport).since(3)},
	KindForwardCreate:     {bodyOf(applyForwardCreate).since(3)},
	KindForwardUpdate:     {bodyOf(applyForwardUpdate).since(3)},
	KindForwardDelete:     {bodyOf(applyForwardDelete).since(3)},
	KindProfileCreate:     {bodyOf(applyProfileCreate)},
	KindProfileUpdate:     {bodyOf(applyProfileUpdate)},
	KindProfileRename:     {bodyOf(applyProfileRename)},
	KindProfileDelete:     {bodyOf(applyProfileDelete)},
	KindProjectCreate:     {bodyOf(applyProjectCreate)},
	KindProjectUpdate:     {bodyOf(applyProjectUpdate)},
	KindProjectRename:     {bodyOf(applyProjectRename)},
	KindProjectDelete:     {bodyOf(applyProjectDelete)},
	KindPasswordAttempt:   {bodyOf(applyPasswordAttempt)},
	KindTokenGrant:        {bodyOf(applyTokenGrant)},
	KindGroupCreate:       {bodyOf(applyGroupCreate)},
	KindGroupUpdate:       {bodyOf(applyGroupUpdate)},
	KindGroupRename:       {bodyOf(applyGroupRename)},
	KindGroupDelete:       {bodyOf(applyGroupDelete)},
	KindImageCreate:       {bodyOf(applyImageCreate).since(2)},
	KindImageUpdate:       {bodyOf(applyImageUpdate).since(2)},
	KindImageReplace:      {bodyOf(applyImageReplace).since(2)},
	KindImageDelete:       {bodyOf(applyImageDelete).since(2)},
	KindImageFiles:        {bodyOf(applyImageFiles).since(2)},
	KindImageUse:          {bodyOf(applyImageUse).since(2)},
	KindImageAliasCreate:  {bodyOf(applyImageAliasCreate).since(2)},
	KindImageAliasUpdate:  {bodyOf(applyImageAliasUpdate).since(2)},
	KindImageAliasRename:  {bodyOf(applyImageAliasRename).since(2)},
	KindImageAliasDelete:  {bodyOf(applyImageAliasDelete).since(2)},
	KindWarningReport:     {bodyOf(applyWarningReport)},
	KindWarningStatus:     {bodyOf(applyWarningStatus)},
	KindWarningDelete:     {bodyOf(applyWarningDelete)},
	KindInstanceCreate:    {bodyOf(applyInstanceCreate).since(2)},
	KindInstanceUpdate:    {bodyOf(applyInstanceUpdate).since(2)},
	KindInstanceRename:    {bodyOf(applyInstanceRename).since(2)},
	KindInstancePower:     {bodyOf(applyInstancePower).since(2)},
	KindInstanceDelete:    {bodyOf(applyInstanceDelete).since(2)},
	KindInstanceRebuild:   {bodyOf(applyInstanceRebuild).since(2)},
	KindInstanceAssign:    {bodyOf(applyInstanceAssign).since(3)},
	KindInstanceRecover:   {bodyOf(applyInstanceRecover).since(3)},
	KindEntityRecover:     {bodyOf(applyEntityRecover).since(3)},
	KindInstanceSettle:    {bodyOf(applyInstanceSettle).since(2)},
	KindInstanceRestore:   {bodyOf(applyInstanceRestore).since(3)},
	KindMoveBegin:         {bodyOf(applyMoveBegin).since(3)},
	KindMoveSwitch:        {bodyOf(applyMoveSwitch).since(3)},
	KindMoveFinish:        {bodyOf(applyMoveFinish).since(3)},
	KindMoveAbort:         {bodyOf(applyMoveAbort).since(3)},
	KindMoveClean:         {bodyOf(applyMoveClean).since(3)},
	KindReplicaAssign:     {bodyOf(applyReplicaAssign).since(3)},
	KindReplicaReport:     {bodyOf(applyReplicaReport).since(3)},
	KindReplicaVerify:     {bodyOf(applyReplicaVerify).since(4)},
	KindReplicaClean:      {bodyOf(applyReplicaClean).since(3)},
	KindReplicaPromote:    {bodyOf(applyReplicaPromote).since(3)},
	KindReplicaActivate:   {bodyOf(applyReplicaActivate).since(3)},
	KindReplicaReadiness:  {bodyOf(applyReplicaReadiness).since(4)},
	KindReplicaRetry:      {bodyOf(applyReplicaRetry).since(4)},
	KindReplicaTakeover:   {bodyOf(applyReplicaTakeover).since(4)},
	KindDivergedSettle:    {bodyOf(applyDivergedSettle).since(3)},
	KindDivergedRecover:   {bodyOf(applyDivergedRecover).since(3)},
	KindDivergedDiscard:   {bodyOf(applyDivergedDiscard).since(3)},
	KindLeaseChange:       {bodyOf(applyLeaseChanges).since(3)},
	KindSnapshotCreate:    {bodyOf(applySnapshotCreate).since(3)},
	KindSnapshotAdd:       {bodyOf(applySnapshotAdd).since(3)},
	KindSnapshotSettle:    {bodyOf(applySnapshotSettle).since(3)},
	KindSnapshotDelete:    {bodyOf(applySnapshotDelete).since(3)},
	KindSnapshotRename:    {bodyOf(applySnapshotRename).since(3)},
	KindSnapshotUpdate:    {bodyOf(applySnapshotUpdate).since(3)},
}

// A step is a decoded command, ready to be applied.
type step struct {
	cmd  *Command
	body any // a pointer to the command's body
	do   action
	// requiredVersion is the command version that every member must support; 0 means the first.
	requiredVersion int
}

// decodeSteps decodes a whole entry before any part of it is applied.
func decodeSteps(entry []byte) ([]step, error) {
	cmds, err := DecodeEntry(entry)
	if err != nil {
		return nil, err
	}
	steps := make([]step, len(cmds))
	for i := range cmds {
		if steps[i], err = decodeStep(&cmds[i]); err != nil {
			return nil, err
		}
	}
	return steps, nil
}

func decodeStep(cmd *Command) (step, error) {
	versions, known := kinds[cmd.Kind]
	if !known || cmd.Version > len(versions) {
		return step{}, api.Errorf(api.StoreTooNew, "the log has a command %q version %d, this build knows none newer than %d of it; "+
			"install the version of incusd that the other members run", cmd.Kind, cmd.Version, len(versions))
	}
	if cmd.Version < 1 {
		return step{}, api.Errorf(api.StoreDamaged, "command %q has version %d, but versions start at 1", cmd.Kind, cmd.Version)
	}
	st, err := versions[cmd.Version-1].decode(cmd.Body)
	if err != nil {
		return step{}, api.Errorf(api.StoreDamaged, "the body of command %q version %d cannot be read: %v", cmd.Kind, cmd.Version, err)
	}
	st.cmd, st.requiredVersion = cmd, max(st.requiredVersion, versions[cmd.Version-1].first)
	return st, nil
}

// counts holds the sizes of the bounded tables. They are derived from the records.
type counts struct {
	tokens, tombstones, requests, retired, config, certificates int
	resultBytes                                                 int // of requests, in bytes
	entities, volumes, profiles, projects, attempts             int
	groups, removed, warnings, forwards                         int
	snapshots, snapshotBytes                                    int
	images, aliases, instances                                  int
	audit, restrictedAudit                                      int // in bytes
	// configSize is the size of all keys and values of the configuration, in bytes.
	configSize int
}

// A batch is an entry while it is being applied.
type batch struct {
	db          *memdb.MemDB
	requestSeqs map[string]uint64
	counts      counts
	logs        logs
	topics      topic
	// changed holds the IDs of the entities that were changed, and changedEndpoints the keys of the endpoints.
	changed, changedEndpoints []string
	events                    []Event
}

func (s *Store) newBatch() *batch {
	v := s.view.Load()
	return &batch{db: s.db, requestSeqs: s.requestSeqs, counts: v.counts, logs: v.logs}
}

// run applies one command in a transaction of its own.
func (b *batch) run(st step) Result {
	tx := b.begin(st.cmd)
	if seen, ok := tx.cachedResult(); ok {
		tx.Abort()
		return seen
	}
	value, err := tx.execute(st)
	if err != nil {
		tx.Abort()
		tx = b.begin(st.cmd)
		if r := (*refusal)(nil); errors.As(err, &r) {
			r.effect(tx)
		}
	}
	res := tx.result(value, err)
	tx.cacheResult(res)
	b.commit(tx)
	return res
}

func (b *batch) begin(cmd *Command) *transaction {
	txn := b.db.Txn(true)
	return &transaction{Txn: txn, cmd: cmd, now: cmd.Time.UTC(), needed: neededVersion(txn), counts: b.counts, logs: b.logs, requestSeqs: b.requestSeqs}
}

func (b *batch) commit(tx *transaction) {
	tx.Commit()
	b.counts, b.logs = tx.counts, tx.logs
	for _, id := range tx.evicted {
		delete(b.requestSeqs, id)
	}
	b.topics |= tx.topics
	b.changed = append(b.changed, tx.changed...)
	b.changedEndpoints = append(b.changedEndpoints, tx.changedEndpoints...)
	b.events = append(b.events, tx.events...)
}

func resultOf(value any, err error) Result {
	if err != nil {
		return Result{Err: api.AsError(err)}
	}
	if value == nil {
		return Result{}
	}
	data, err := json.Marshal(value)
	if err != nil {
		return Result{Err: api.Errorf(api.Internal, "encode the result: %v", err)}
	}
	return Result{Value: data}
}

// A transaction applies one command. It reads the tables with the changes that the command has made so far.
type transaction struct {
	*memdb.Txn
	cmd *Command
	// now is the command's time. Apply has no other clock.
	now    time.Time
	needed int // the command version that every member knows; see supports
	counts counts
	logs   logs
	// requestSeqs is the store's. The IDs in evicted are deleted from it at the commit.
	requestSeqs map[string]uint64
	evicted     []string
	topics      topic
	// changed holds the IDs of the entities that the command has changed, and changedEndpoints the keys of the endpoints.
	changed, changedEndpoints []string
	events                    []Event
	// parents holds the IDs of the instances and entities whose snapshots may be affected; see followParents.
	parents []string
	// snapshots holds the snapshots that the command has changed or dropped, and replicated the IDs of further instances whose
	// replication may be affected; see followReplications.
	snapshots  []*Snapshot
	replicated []string
	// leases is EntityUpdate.Leases, and importedAddresses is InstanceCreate.Addresses, for followOverlays.
	leases, importedAddresses map[string][]string
}

// maxYear is the latest year that a command's time may have; JSON can encode one more. A stored time plus any limit
// must remain encodable, or no snapshot could be written again.
const maxYear = 9998

func (tx *transaction) execute(st step) (any, error) {
	if y := tx.now.Year(); y < 1 || y > maxYear {
		return nil, badRequest("the leader's clock says year %d; set it, for example with NTP", y)
	}
	if err := tx.authorize(st.body); err != nil {
		return nil, err
	}
	value, err := st.do(tx)
	if err == nil {
		err = tx.followOverlays()
	}
	if err == nil {
		err = tx.followReplications(configuresReplication(st.cmd.Kind))
	}
	if err == nil {
		tx.followParents()
		tx.followSnapshots()
	}
	if err == nil && st.cmd.Audit != nil {
		tx.audit(*st.cmd.Audit)
	}
	return value, err
}

// emit adds a lifecycle event of the command. token, which may be nil, is a token
// whose operation changed with it.
func (tx *transaction) emit(action, source string, token *Token) {
	tx.add(Event{Action: action, Source: source, Token: token})
}

// add adds an event of the command. Its requestor is that of the command, unless it has one.
func (tx *transaction) add(e Event) {
	e.Time, e.Requestor, e.Origin = tx.now, cmp.Or(e.Requestor, tx.cmd.Requestor), tx.cmd.Origin
	tx.events = append(tx.events, e)
}

// A refusal is a rejection with a side effect. The command itself is rolled back; then effect is applied to the tables
// as they were before the command.
type refusal struct {
	err    *api.Error
	effect func(tx *transaction)
}

func (r *refusal) Error() string { return r.err.Error() }
func (r *refusal) Unwrap() error { return r.err }

// refuse returns an error with the reason's default message.
func refuse(reason api.Reason) error { return api.Errorf(reason, "%s", reason.Error()) }

func badRequest(format string, args ...any) error {
	return api.Errorf(api.BadRequest, format, args...)
}

// source returns the URL of an object, as events name it.
func source(collection, name string) string { return collection + "/" + url.PathEscape(name) }

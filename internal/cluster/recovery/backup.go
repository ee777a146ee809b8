package recovery

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"hash"
	"io"
	"slices"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/shared/bounded"
	"incusd/internal/state"
)

// A backup is a line with a Header, the snapshot of the state (see state.View.Persist), and the SHA-256 of everything
// before it. It contains the cluster's key and live join tokens.
const (
	backupMagic = "incusd-backup"
	// backupFormat must be raised when older builds cannot read new backups any more. See api.FormatTooNew for the number.
	backupFormat = 1
	// maxHeader limits the length of the first line, in bytes.
	maxHeader = 1 << 20
)

// A Header describes a backup.
type Header struct {
	Magic     string    `json:"magic"`
	Format    int       `json:"format"`
	CreatedAt time.Time `json:"created_at"`
	// Version is the version of the program that wrote the backup.
	Version   string   `json:"version"`
	ClusterID string   `json:"cluster_id"`
	Index     uint64   `json:"index"`
	Members   []string `json:"members"`
}

// WriteBackup writes a backup of view. now is recorded as its creation time.
func WriteBackup(w io.Writer, view *state.View, now time.Time) error {
	sum := sha256.New()
	out := io.MultiWriter(w, sum)
	h := Header{
		Magic: backupMagic, Format: backupFormat, CreatedAt: now, Version: api.Version,
		ClusterID: view.Cluster().ID, Index: view.Index(), Members: []string{},
	}
	for _, m := range view.Members() {
		h.Members = append(h.Members, m.Name)
	}
	if err := json.NewEncoder(out).Encode(h); err != nil {
		return err
	}
	if err := view.Persist(out); err != nil {
		return err
	}
	return writeTrailer(w, [sha256.Size]byte(sum.Sum(nil)))
}

// ReadBackup reads a backup of any size: besides the tables it holds only one record in memory. It fails with
// api.StoreDamaged for anything that is no complete backup, with api.StoreTooNew for a backup of a later version, and
// with the errors of r.
func ReadBackup(r io.Reader) (Header, *state.Store, error) {
	content := &checksumReader{in: bufio.NewReaderSize(r, 64<<10), sum: sha256.New()}
	in := bufio.NewReaderSize(content, maxHeader)
	h, err := readHeader(in)
	if err != nil {
		return h, nil, cmp.Or(content.failed, err)
	}
	tables := state.New()
	restored := tables.Restore(in)
	if err := content.check(); err != nil {
		return h, nil, err // an incomplete backup does not count, whatever the result of Restore
	}
	if restored != nil {
		return h, nil, restored
	}
	return h, tables, nil
}

func readHeader(in *bufio.Reader) (h Header, err error) {
	line, err := in.ReadSlice('\n')
	if err != nil || bounded.Unmarshal(line, &h, bounded.Small) != nil || h.Magic != backupMagic || h.Format < 1 {
		return h, api.Errorf(api.StoreDamaged, "The backup is damaged: the header is missing").
			WithHint("use another backup; if the file is a recovery kit, name it with --kit")
	}
	if h.Format > backupFormat {
		return h, api.FormatTooNew("The backup", uint64(h.Format))
	}
	return h, nil
}

// checksumReader reads a backup as far as its last line, which has the checksum, and computes the checksum of what it reads.
type checksumReader struct {
	in     *bufio.Reader
	sum    hash.Hash
	failed error // an error of in, except its end
}

// trailerSize is the length of the last line.
const trailerSize = len(`{"sha256":""}`) + 2*sha256.Size + len("\n")

// Read implements io.Reader.
func (s *checksumReader) Read(p []byte) (int, error) {
	ahead, err := s.in.Peek(min(len(p)+trailerSize, s.in.Size()))
	if err != nil && !errors.Is(err, io.EOF) {
		s.failed = err
		return 0, err
	}
	if len(ahead) <= trailerSize {
		return 0, io.EOF
	}
	n := copy(p, ahead[:len(ahead)-trailerSize])
	s.sum.Write(p[:n])
	_, err = s.in.Discard(n)
	return n, err
}

// check reads the rest of the backup, and compares its checksum.
func (s *checksumReader) check() error {
	if _, err := io.Copy(io.Discard, s); err != nil || s.failed != nil {
		return cmp.Or(s.failed, err)
	}
	last, err := io.ReadAll(s.in)
	if err != nil {
		return err
	}
	if !bytes.HasPrefix(last, []byte(`{"sha256":`)) {
		return damaged("the trailer is missing")
	}
	var want bytes.Buffer
	if err := writeTrailer(&want, [sha256.Size]byte(s.sum.Sum(nil))); err != nil {
		return err
	}
	if !bytes.Equal(want.Bytes(), last) {
		return damaged("checksum mismatch")
	}
	return nil
}

func writeTrailer(w io.Writer, sum [sha256.Size]byte) error {
	return json.NewEncoder(w).Encode(struct {
		SHA256 string `json:"sha256"`
	}{hex.EncodeToString(sum[:])})
}

func damaged(what string) error {
	return api.Errorf(api.StoreDamaged, "The backup is damaged: %s", what).
		WithHint("use another backup; this one is truncated or was modified")
}

// A Place says which member a server should be in the restored cluster. Name and Address are what the administrator
// asked for; empty ones are found by PlaceName and placeAddress.
type Place struct {
	Name, Address string
	// Own is this server's part of the member row: a new ID, its key pair, architecture and command version.
	Own state.Member
	// Addresses are those in this server's own configuration, best first.
	Addresses []string
	// BackupTime is when the backup was taken.
	BackupTime time.Time
	// PlanPools, if set, returns the changes of the restored pools that this server needs, or why it cannot have them.
	PlanPools func(restored *state.View, member string) ([]state.PoolRedefine, error)
}

// A Restoration is the result of a restore.
type Restoration struct {
	View *state.View
	// Forgotten are the names of the members that are not part of the new cluster. Revoked and RevokedClients are the
	// names on the join tokens and certificate add tokens that were live when the backup was made.
	Forgotten, Revoked, RevokedClients []string
}

// Restored turns the tables of a backup into those of a new cluster. Its only member is the server at place.
func Restored(tables *state.Store, place Place, now time.Time) (r Restoration, err error) {
	view := tables.View()
	body := state.ClusterRestore{ClusterID: uuid.NewString(), Member: place.Own, BackupTime: place.BackupTime}
	if view.Cluster().Enabled {
		if body.Name, err = PlaceName(view, place); err != nil {
			return r, err
		}
		if body.Address, err = placeAddress(view, place, body.Name); err != nil {
			return r, err
		}
	}
	for _, m := range view.Members() {
		if m.Name != body.Name && view.Cluster().Enabled {
			r.Forgotten = append(r.Forgotten, m.Name)
		}
	}
	for _, t := range view.Tokens() {
		switch {
		case t.Ended != "":
		case t.Client != nil:
			r.RevokedClients = append(r.RevokedClients, t.Name)
		default:
			r.Revoked = append(r.Revoked, t.Name)
		}
	}
	if err := apply(tables, view.Index()+1, view.Term(), now, state.KindClusterRestore, body); err != nil {
		return r, err
	}
	if err := redefinePools(tables, place, now); err != nil {
		return r, err
	}
	tables.SetServers([]state.Server{{ID: place.Own.ID, Voter: true}})
	r.View = tables.View()
	return r, nil
}

func redefinePools(tables *state.Store, place Place, now time.Time) error {
	if place.PlanPools == nil {
		return nil
	}
	commands, err := place.PlanPools(tables.View(), place.Own.ID)
	for _, body := range commands {
		if view := tables.View(); err == nil {
			err = apply(tables, view.Index()+1, view.Term(), now, state.KindPoolRedefine, body)
		}
	}
	return err
}

// PlaceName returns the name of the member that the server at place should be: the requested name, or that of the row
// with this server's key, or that of the only row. Otherwise it fails.
func PlaceName(view *state.View, place Place) (string, error) {
	if place.Name != "" {
		return place.Name, nil
	}
	if m, ok := view.MemberByFingerprint(place.Own.Fingerprint); ok && m.State == state.MemberActive {
		return m.Name, nil
	}
	members := view.Hosts()
	if len(members) == 1 {
		return members[0].Name, nil
	}
	names := collect.Map(members, func(m *state.Member) string { return m.Name })
	return "", api.Errorf(api.NameInvalid, "The backup has the members %s, and this server is none of them", list(names)).
		WithHint("specify the member to restore, or a new name: --name NAME")
}

// placeAddress returns the requested address, or else the server's own, or else that in the member's row.
func placeAddress(view *state.View, place Place, name string) (string, error) {
	if place.Address != "" {
		return place.Address, nil
	}
	if i := slices.IndexFunc(place.Addresses, func(a string) bool { return a != "" }); i >= 0 {
		return place.Addresses[i], nil
	}
	if m, ok := view.MemberByName(name); ok {
		return m.Address, nil
	}
	return "", api.Errorf(api.NoAddress, "This server has no address, and the backup has none for member %q", name).
		WithHint("specify its cluster address: --address ADDRESS")
}

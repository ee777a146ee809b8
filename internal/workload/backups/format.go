package backups

import (
	"archive/tar"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/restic"
	"incusd/internal/shared/bounded"
	"incusd/internal/state"
)

// This file defines what a backup looks like in a repository. docs/reference/backup-format.md describes it for users.

const (
	indexVersion = 1
	indexFile    = "index.json"
	rootTree     = "root"
	// restic takes a stream only as the single file of a snapshot, so a block volume is a tar file with the index and the image.
	blockFile = "volume.tar"
	imageFile = "volume.img"
	stateFile = "cluster.backup"
	// imageArchive has the files of an image; see images.Service.WriteArchive.
	imageArchive = "image.tar"
	// maxIndex bounds an index, in bytes.
	maxIndex = 32 << 20
)

// An index describes the content of a backup of an instance or a custom volume.
type index struct {
	Version int `json:"version"`
	// Instance, with the fields up to Subvolumes, is set in the backup of an instance.
	Instance *api.Instance `json:"instance,omitempty"`
	// Running says that the instance should run.
	Running bool `json:"running,omitempty"`
	// Profiles tell an administrator what to recreate; no restore reads them.
	Profiles  []api.Profile       `json:"profiles,omitempty"`
	Addresses map[string][]string `json:"addresses,omitempty"`
	// Disks has the ID of the custom volume that each disk device mounts, also if the backup leaves that volume out.
	Disks map[string]string `json:"disks,omitempty"`
	// Subvolumes has the nested btrfs subvolumes of the root volume.
	Subvolumes []string      `json:"subvolumes,omitempty"`
	Volumes    []indexVolume `json:"volumes,omitempty"`
}

// volume returns the custom volume with an ID.
func (x *index) volume(id string) (*indexVolume, error) {
	n := slices.IndexFunc(x.Volumes, func(v indexVolume) bool { return v.ID == id })
	if n < 0 {
		return nil, api.Errorf(api.NotFound, "The backup does not contain that volume").WithHint("see incus backup list")
	}
	return &x.Volumes[n], nil
}

// An indexVolume is a custom volume in a backup.
type indexVolume struct {
	ID string `json:"id"`
	api.StorageVolume
	// Pool is that of the volume. Its files are in the directory volumes/POOL/NAME.
	Pool string `json:"pool"`
	// Shared says that the volume belongs to the default project, and the instance to another one.
	Shared     bool     `json:"shared,omitempty"`
	Subvolumes []string `json:"subvolumes,omitempty"`
}

func describeVolume(row *state.Entity, subvolumes []string) indexVolume {
	v := indexVolume{ID: row.ID, Pool: row.Pool, Subvolumes: subvolumes}
	v.Name, v.Project, v.Type, v.ContentType, v.CreatedAt = row.Name, row.Project, api.VolumeCustom, row.Type, row.CreatedAt
	v.Description, v.Config = row.Description, state.WithoutVolatile(row.Config)
	return v
}

func (v *indexVolume) tree() string { return path.Join("volumes", v.Pool, v.Name) }

// isMountedBy reports whether a device of the backup's instance mounts the volume, and which of its directories.
func (v *indexVolume) isMountedBy(device map[string]string) (subdirectory string, ok bool) {
	name, subdirectory := state.SplitVolume(device["source"])
	return subdirectory, state.IsVolumeDevice(device) && device["pool"] == v.Pool && name == v.Name
}

// decodeIndex reads an index, and checks what the code relies on. The settings are validated when they are used.
func decodeIndex(r io.Reader, backupType string) (*index, error) {
	data, err := io.ReadAll(io.LimitReader(r, maxIndex))
	if err != nil {
		return nil, err
	}
	x := new(index)
	err = bounded.Unmarshal(data, x, bounded.Large)
	if x.Version > indexVersion {
		return nil, api.Errorf(api.NotImplemented, "The backup has the format version %d, which a later release has written", x.Version).
			WithHint("upgrade this server, or restore the files with restic")
	}
	isInvalid := func(v indexVolume) bool { return !isPathElement(v.Pool) || !isPathElement(v.Name) }
	isInstance := backupType == api.BackupOfInstance
	if err != nil || x.Version < 1 || isInstance != (x.Instance != nil) || !isInstance && len(x.Volumes) != 1 ||
		slices.ContainsFunc(x.Volumes, isInvalid) {
		return nil, api.Errorf(api.BadRequest, "The backup has an invalid %s", indexFile).
			WithHint("choose another backup, or restore the files with restic")
	}
	return x, nil
}

func isPathElement(name string) bool {
	return name != "" && name != "." && name != ".." && !strings.Contains(name, "/")
}

// writeBlockFile writes the content of blockFile.
func writeBlockFile(w io.Writer, index []byte, image io.Reader, size int64) error {
	archive := tar.NewWriter(w)
	if err := archive.WriteHeader(&tar.Header{Name: indexFile, Mode: 0o600, Size: int64(len(index))}); err != nil {
		return err
	}
	if _, err := archive.Write(index); err != nil {
		return err
	}
	if err := archive.WriteHeader(&tar.Header{Name: imageFile, Mode: 0o600, Size: size}); err != nil {
		return err
	}
	if _, err := io.CopyN(archive, image, size); err != nil {
		return err
	}
	return archive.Close()
}

// readBlockFile calls use with one of the two files in the blockFile of a backup.
func (s *Service) readBlockFile(ctx context.Context, b *Backup, name string, use func(size int64, r io.Reader) error) error {
	return read(ctx, s.dump(b, blockFile), func(r io.Reader) error {
		archive := tar.NewReader(r)
		for {
			header, err := archive.Next()
			if err != nil {
				return fmt.Errorf("find %s in the backup: %w", name, err)
			}
			if header.Name == name {
				return use(header.Size, archive)
			}
		}
	})
}

// dump returns the function that writes a file of a backup.
func (s *Service) dump(b *Backup, name string) func(context.Context, io.Writer) error {
	return func(ctx context.Context, w io.Writer) error {
		return repositoryError(s.cfg.Restic.Dump(ctx, open(b.repository), b.ID, name, w))
	}
}

// loadIndex reads the index of a backup.
func (s *Service) loadIndex(ctx context.Context, b *Backup) (x *index, err error) {
	decode := func(r io.Reader) error {
		x, err = decodeIndex(r, b.Type)
		return err
	}
	switch {
	case b.Type == api.BackupOfCluster:
		return nil, api.Errorf(api.BadRequest, "The backup contains the cluster state").
			WithHint("restore it on an empty server: incus admin cluster restore --kit FILE")
	case b.Type == api.BackupOfImage:
		return nil, api.Errorf(api.BadRequest, "The backup contains an image").
			WithHint("the cluster restores the files of its images by itself; for a deleted one, see docs/reference/backup-format.md")
	case b.isBlock:
		err = s.readBlockFile(ctx, b, indexFile, func(_ int64, r io.Reader) error { return decode(r) })
	default:
		err = read(ctx, s.dump(b, indexFile), decode)
	}
	return x, err
}

// The tags of a snapshot have the form KEY=VALUE, with an escaped value. Its host is the ID of its subject.
const (
	// tagWriter has the writer of an epoch, which is the origin in the epoch 0.
	tagWriter = "cluster"
	// tagOrigin, tagEpoch and tagAncestor are omitted in the epoch 0. tagAncestor has WRITER/UNIX-TIME/SERIAL.
	tagOrigin   = "origin"
	tagEpoch    = "epoch"
	tagAncestor = "after"
	tagSerial   = "serial"

	tagType       = "type"
	tagProject    = "project"
	tagProjectTag = "project-id"
	tagName       = "name"
	tagPool       = "pool"
	tagBlock      = "content=block"
	// tagVolume has ID/POOL/NAME of an attached volume.
	tagVolume = "volume"
	// tagDefault marks a backup of the default schedule; see defaultMark.
	tagDefault = "default"
	// tagOwnRules marks those among them whose subject has a backups.keep, which the state forgets with the subject.
	tagOwnRules = "keep=own"
	// tagOmitted has the names of the result of omittedDisks.
	tagOmitted = "omitted"
)

func tag(key string, values ...string) string {
	return key + "=" + strings.Join(collect.Map(values, url.QueryEscape), "/")
}

// tags returns the tags of the backups of an epoch.
func (e epoch) tags(origin string) []string {
	tags := []string{tag(tagWriter, e.writer)}
	if e.number > 0 {
		tags = append(tags, tag(tagOrigin, origin), tag(tagEpoch, strconv.Itoa(e.number)))
	}
	for _, a := range e.ancestors {
		tags = append(tags, tag(tagAncestor, a.writer, strconv.FormatInt(a.until.Unix(), 10), strconv.FormatInt(a.serial, 10)))
	}
	return tags
}

// tags returns the tags that describe the content of a backup.
func (x *index) tags(view *state.View, project string) []string {
	tags := []string{tag(tagProject, project), tag(tagProjectTag, view.ProjectBackupTag(project))}
	if x.Instance != nil {
		tags = append(tags, tag(tagType, api.BackupOfInstance), tag(tagName, x.Instance.Name))
		for _, v := range x.Volumes {
			tags = append(tags, tag(tagVolume, v.ID, v.Pool, v.Name))
		}
		if omitted := omittedDisks(state.RowDevices(x.Instance.ExpandedDevices)); len(omitted) > 0 {
			tags = append(tags, tag(tagOmitted, omitted...))
		}
		return tags
	}
	v := x.Volumes[0]
	tags = append(tags, tag(tagType, api.BackupOfVolume), tag(tagName, v.Name), tag(tagPool, v.Pool))
	if v.ContentType == api.VolumeBlock {
		tags = append(tags, tagBlock)
	}
	return tags
}

// A Backup is a snapshot that a release of incusd has written.
type Backup struct {
	api.OffsiteBackup
	repository         *state.BackupRepository
	origin, projectTag string
	isBlock            bool
	snapshot           restic.Snapshot
	epoch              epoch
	// defaultMark is empty unless the default schedule has taken the backup.
	defaultMark string
	// serial orders the backups of a repository; see nextSerial. Without hasSerial it is the date, because release 0.4.0 writes none.
	serial    int64
	hasSerial bool
}

// parseSnapshots leaves out the snapshots of other programs.
func parseSnapshots(snapshots []restic.Snapshot) (backups []*Backup) {
	for _, snapshot := range snapshots {
		if b, ok := parseSnapshot(snapshot); ok {
			backups = append(backups, b)
		}
	}
	return backups
}

// parseSnapshot returns false for a snapshot of another program.
func parseSnapshot(snapshot restic.Snapshot) (*Backup, bool) {
	b := &Backup{snapshot: snapshot, isBlock: slices.Contains(snapshot.Tags, tagBlock)}
	b.ID, b.SubjectID, b.CreatedAt, b.Size, b.Added = snapshot.ID, snapshot.Host, snapshot.Time, snapshot.Bytes, snapshot.Added
	b.serial = snapshot.Time.Unix()
	fields := map[string]*string{
		tagWriter: &b.epoch.writer, tagOrigin: &b.origin, tagType: &b.Type, tagProject: &b.Project, tagProjectTag: &b.projectTag,
		tagName: &b.Name, tagPool: &b.Pool, tagDefault: &b.defaultMark,
	}
	for _, text := range snapshot.Tags {
		key, value, _ := strings.Cut(text, "=")
		values := strings.Split(value, "/")
		for n := range values {
			values[n], _ = url.QueryUnescape(values[n])
		}
		number, _ := strconv.ParseUint(values[len(values)-1], 10, 48) // adding to it cannot overflow
		switch {
		case fields[key] != nil:
			*fields[key] = values[0]
		case key == tagVolume && len(values) == 3:
			b.Volumes = append(b.Volumes, api.BackupSubject{SubjectID: values[0], Pool: values[1], Name: values[2]})
		case key == tagOmitted:
			b.OmittedDisks = values
		case key == tagSerial:
			b.serial, b.hasSerial = int64(number), true
		case key == tagEpoch:
			b.epoch.number = int(number)
		case key == tagAncestor && len(values) == 3:
			until, _ := strconv.ParseUint(values[1], 10, 48)
			b.epoch.ancestors = append(b.epoch.ancestors, ancestor{writer: values[0], serial: int64(number), until: time.Unix(int64(until), 0)})
		}
	}
	b.origin = cmp.Or(b.origin, b.epoch.writer)
	return b, b.epoch.writer != "" && (b.hasSubject() || b.Type == api.BackupOfCluster || b.Type == api.BackupOfImage)
}

// hasSubject reports whether the backup is of an instance or a custom volume.
func (b *Backup) hasSubject() bool {
	return b.Type == api.BackupOfInstance || b.Type == api.BackupOfVolume
}

package rollout

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/controller"
	"incusd/internal/host/deb"
	"incusd/internal/state"
)

const (
	// MaxPackage bounds the size of a package in bytes.
	MaxPackage = 512 << 20
	// uploadTime is how long a package is kept that no rollout uses.
	uploadTime = time.Hour
	// packageName is the field Package of the daemon's package.
	packageName = "incusd"
)

// versionText matches the versions of deb-version(7).
var versionText = regexp.MustCompile(`^[0-9][A-Za-z0-9.+~:-]{0,99}$`)

func (s *Service) packageDir() string { return filepath.Join(s.cfg.Dir, "packages") }

// packagePath returns the file of a package. apt-get recognizes a file by its extension.
func (s *Service) packagePath(id string) string { return filepath.Join(s.packageDir(), id+".deb") }

// Upload stores a package for an upgrade. It fails with BadRequest, and keeps nothing, unless that is an intact package of incusd.
func (s *Service) Upload(ctx context.Context, body io.Reader) (p api.RolloutPackage, err error) {
	p.ID = uuid.NewString()
	path := s.packagePath(p.ID)
	if p.SHA256, p.Size, err = s.receive(path, body); err != nil {
		return p, err
	}
	if err := s.inspect(ctx, path, &p); err != nil {
		return p, errors.Join(err, os.Remove(path))
	}
	s.uploads.Set(p.ID, p)
	return p, nil
}

// receive writes a package to a file, and returns its SHA-256 and its size. After an error the file does not exist.
func (s *Service) receive(path string, body io.Reader) (sum string, size int64, err error) {
	defer s.uploaded.Notify()
	if err := os.MkdirAll(s.packageDir(), 0o700); err != nil {
		return "", 0, err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return "", 0, err
	}
	limit := int64(MaxPackage)
	if space := s.packageSpace(); space >= 0 {
		limit = min(limit, space)
	}
	hash := sha256.New()
	size, err = io.Copy(io.MultiWriter(file, hash), io.LimitReader(body, limit+1))
	switch err = errors.Join(err, file.Sync(), file.Close()); {
	case size > MaxPackage:
		err = api.Errorf(api.TooLarge, "The package is larger than %d MiB", MaxPackage>>20).WithHint("give the file that make package has built")
	case size > limit:
		err = api.Errorf(api.DiskFull, "The state directory has no room for the package")
	}
	if err != nil {
		return "", 0, errors.Join(err, os.Remove(path))
	}
	return hex.EncodeToString(hash.Sum(nil)), size, nil
}

// inspect completes p from the control file of a package.
func (s *Service) inspect(ctx context.Context, path string, p *api.RolloutPackage) error {
	release, err := s.inspections.Take(ctx, "", 1, nil)
	if err != nil {
		return err
	}
	defer release()
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	fields, err := deb.Read(ctx, file)
	if err != nil {
		return api.Errorf(api.BadRequest, "The package cannot be used: %v", err).WithHint("copy or build the file again; make package builds one")
	}
	p.Version, p.Architecture = fields["version"], fields["architecture"]
	p.StoreFormat, _ = strconv.Atoi(fields["store-format"])
	kibibytes, _ := strconv.ParseUint(fields["installed-size"], 10, 32) // the field is optional
	p.InstalledSize = int64(kibibytes) << 10
	switch {
	case fields["package"] != packageName:
		return api.Errorf(api.BadRequest, "The package is %.60q, and not %s", fields["package"], packageName).
			WithHint("give the file that make package has built; the hook before-reboot can install other packages")
	case !versionText.MatchString(p.Version) || p.Architecture == "" || len(p.Architecture) > 32:
		return api.Errorf(api.BadRequest, "The package has no valid version and architecture").WithHint("build it with make package")
	case p.StoreFormat < 1:
		return api.Errorf(api.BadRequest, "The package of version %s does not declare its store format, so it precedes 0.5.0", p.Version).
			WithHint("that version cannot open this cluster's store; a downgrade to it needs a restore: see docs/how-to/upgrade.md")
	}
	return nil
}

// DeleteUpload deletes a package that this member has received, unless the active rollout uses it.
func (s *Service) DeleteUpload(view *state.View, id string) error {
	if r, ok := view.Rollout(); ok && r.IsActive() && uses(r, id) {
		return api.Errorf(api.InUse, "The rollout uses the package").WithHint("it is deleted when the rollout ends")
	}
	if s.uploads.Delete(id).ID == "" {
		return errNoUpload(id)
	}
	return durable.IgnoreMissing(os.Remove(s.packagePath(id)))
}

func errNoUpload(id string) error {
	return api.Errorf(api.NotFound, "This member has no uploaded package %.40q", id).
		WithHint("upload it again, and use the same member for both requests")
}

func uses(r *state.Rollout, id string) bool {
	return slices.ContainsFunc(r.Packages, func(p api.RolloutPackage) bool { return p.ID == id })
}

// collectPackages deletes the packages of a rollout that has ended, and those that no rollout has used within uploadTime.
func (s *Service) collectPackages(ctx context.Context) {
	loop := controller.Loop{
		Watch: controller.Members, Wake: s.uploaded, Retry: 5 * time.Second, MaxRetry: time.Hour, Failure: "cannot delete unused packages",
	}
	// seen has when each file was first found. Unlike a file's own time, that does not depend on the wall clock.
	seen := map[string]time.Time{}
	loop.Run(ctx, s.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		files, err := os.ReadDir(s.packageDir())
		if len(files) == 0 {
			return durable.IgnoreMissing(err)
		}
		view, err := s.cfg.ReadWithin(ctx, storeTimeout)
		if err != nil {
			return err
		}
		r, hasRollout := view.Rollout()
		for _, file := range files {
			id := strings.TrimSuffix(file.Name(), ".deb")
			if seen[id].IsZero() {
				seen[id] = time.Now()
			}
			if hasRollout && uses(r, id) {
				if r.IsActive() {
					continue
				}
			} else if time.Since(seen[id]) < uploadTime {
				pass.RepeatIn(uploadTime / 10)
				continue
			}
			s.uploads.Delete(id)
			delete(seen, id)
			if err := durable.IgnoreMissing(os.Remove(filepath.Join(s.packageDir(), file.Name()))); err != nil {
				return fmt.Errorf("delete a package: %w", err)
			}
		}
		return nil
	})
}

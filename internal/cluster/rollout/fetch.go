package rollout

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/peer"
	"incusd/internal/state"
)

// PathPackages is followed by the ID of a package that a member serves to the others.
const PathPackages = "/internal/cluster/rollout/packages/"

// stallTimeout is how long the transfer of a package may deliver nothing.
const stallTimeout = 30 * time.Second

// OpenPackage returns the file of a package, for PathPackages. It fails with NotFound if this member does not have it.
func (s *Service) OpenPackage(id string) (*os.File, error) {
	if uuid.Validate(id) != nil {
		return nil, errNoUpload(id)
	}
	file, err := os.Open(s.packagePath(id))
	if errors.Is(err, os.ErrNotExist) {
		return nil, errNoUpload(id)
	}
	return file, err
}

// fetch performs the step api.RolloutStepFetch.
func (s *Service) fetch(ctx context.Context, view *state.View, self *state.Member, r *state.Rollout) (report, error) {
	if err := s.checkHooks(r.Action); err != nil {
		return failure(self.Name+" cannot run its hooks", err)
	}
	if _, err := s.obtainPackage(ctx, view, r, s.cfg.Host.Describe().Architecture); err != nil {
		return failure(self.Name+" cannot fetch the package", err)
	}
	return done(), nil
}

// packageFor returns the package for an architecture.
func packageFor(packages []api.RolloutPackage, architecture string) (api.RolloutPackage, error) {
	p, ok := collect.Find(packages, func(p api.RolloutPackage) bool { return p.Architecture == architecture })
	if !ok {
		return p, api.Errorf(api.BadRequest, "no package is for its architecture %s", architecture).
			WithHint("start the upgrade with a package for each architecture of the members")
	}
	return p, nil
}

// obtainPackage returns the path of this member's verified copy of its package. If it has none, it asks the member that has received
// the package, and then those that have had their turn.
func (s *Service) obtainPackage(ctx context.Context, view *state.View, r *state.Rollout, architecture string) (path string, err error) {
	p, err := packageFor(r.Packages, architecture)
	if err != nil {
		return "", err
	}
	path = s.packagePath(p.ID)
	if checksumOf(path) == p.SHA256 {
		return path, nil
	}
	var problems []string
	earlier := collect.Map(r.Turns[:r.Current], func(t state.RolloutTurn) string { return t.Member })
	for _, id := range collect.Union([]string{r.Source}, earlier...) {
		m, ok := view.Member(id)
		if !ok || m.ID == s.cfg.Store.ID() {
			continue
		}
		if err = s.download(ctx, r, m, p); err == nil {
			return path, nil
		}
		if ctx.Err() != nil || errors.Is(api.AsError(err), api.DiskFull) {
			return "", err
		}
		problems = append(problems, fmt.Sprintf("%s: %v", m.Name, err))
	}
	return "", api.Errorf(api.Unavailable, "no member has an intact copy%s", strings.Join(slices.Insert(problems, 0, ""), "; ")).
		WithHint("start %s, or cancel the rollout and start it again", view.MemberName(r.Source))
}

// checksumOf returns the SHA-256 of a file; "" if it cannot be read.
func checksumOf(path string) string {
	file, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer file.Close()
	hash := sha256.New()
	if _, err := io.Copy(hash, file); err != nil {
		return ""
	}
	return hex.EncodeToString(hash.Sum(nil))
}

// download copies a package from a member, and reports the progress.
func (s *Service) download(ctx context.Context, r *state.Rollout, from *state.Member, p api.RolloutPackage) error {
	transfer, cancel := context.WithCancel(ctx)
	defer cancel()
	stalled := time.AfterFunc(stallTimeout, cancel)
	defer stalled.Stop()
	call := peer.Call{Method: http.MethodGet, Address: from.Address, Path: PathPackages + p.ID, Agent: peer.Agent}
	resp, err := peer.Open(transfer, s.cfg.Peer(from), call)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	received, reported := int64(0), time.Now()
	onRead := progressFunc(func(n int) {
		received += int64(n)
		if time.Since(reported) >= progressInterval {
			text := fmt.Sprintf("fetching the package from %s: %d%%", from.Name, 100*received/p.Size)
			_ = s.submit(ctx, r, report{Outcome: state.StepProgresses, Text: text}) // the next report replaces it
			reported = time.Now()
		}
		stalled.Reset(stallTimeout)
	})
	sum, _, err := s.receive(s.packagePath(p.ID), io.TeeReader(resp.Body, onRead))
	if err == nil && sum != p.SHA256 {
		return errors.New("the checksum differs")
	}
	return err
}

// A progressFunc is a writer that is only told the number of bytes.
type progressFunc func(n int)

func (f progressFunc) Write(p []byte) (int, error) {
	f(len(p))
	return len(p), nil
}

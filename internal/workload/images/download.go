package images

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/host/archive"
)

const (
	// partial is the directory of incomplete downloads. Each file is named by its expected SHA-256. An interrupted
	// download is kept for a while, and the next attempt resumes it.
	partial = "partial"
	// partialTTL is how long such a file is kept after the last attempt.
	partialTTL = 24 * time.Hour

	// attempts limits the consecutive requests that yield fewer than minProgress bytes.
	attempts    = 4
	minProgress = 1 << 20
)

// A remoteFile is a file of an image on a web server.
type remoteFile struct {
	url, sha256 string
	size        int64 // 0 if it is not known
	label       string
	// mayBeForm is true if the server may answer with a form that has two files. Then the download fails with a formError.
	mayBeForm bool
	// owner is the prefix of the incomplete file's name, if that file belongs to one project.
	owner string
}

func (f remoteFile) partialName() string { return f.owner + f.sha256 }

// claimPartial makes files those of a project, and removes the project's other incomplete downloads, each of which may be as large as
// its quota. No other download of the project may be running.
func (s *Service) claimPartial(project string, files []remoteFile) error {
	owner := fmt.Sprintf("%.8x-", sha256.Sum256([]byte(project)))
	wanted := map[string]bool{}
	for n := range files {
		files[n].owner = owner
		wanted[files[n].partialName()] = true
	}
	entries, err := os.ReadDir(filepath.Join(s.cfg.Dir, partial))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), owner) && !wanted[e.Name()] {
			err = errors.Join(err, os.RemoveAll(filepath.Join(s.cfg.Dir, partial, e.Name())))
		}
	}
	return err
}

// errStale reports that a server's index lists a file that it does not have.
type errStale struct{ error }

func (e errStale) Unwrap() error { return e.error }

// download fetches a file into the directory partial, and returns its path.
func (s *Service) download(ctx context.Context, client *http.Client, file remoteFile, limit int64, progress func(string)) (string, error) {
	if err := os.MkdirAll(filepath.Join(s.cfg.Dir, partial), 0o700); err != nil {
		return "", err
	}
	at := filepath.Join(s.cfg.Dir, partial, file.partialName())
	return at, s.downloadTo(ctx, client, at, file, limit, progress)
}

// downloadTo fetches or completes the file at a path, and verifies its hash. It retries when the server fails, and gives up
// after about two minutes without progress.
func (s *Service) downloadTo(
	ctx context.Context, client *http.Client, at string, file remoteFile, limit int64, progress func(string),
) error {
	f, err := os.OpenFile(at, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	for failed := 0; ; {
		got, err := s.resumeDownload(ctx, client, f, file, limit, progress)
		if err == nil {
			break
		}
		if got >= minProgress {
			failed = 0
		}
		failed++
		if !errors.As(err, new(*temporaryError)) || failed == attempts || ctx.Err() != nil {
			if archive.IsFull(err) || errors.Is(err, api.ProjectLimit) {
				os.Remove(at) // what is left of it would only keep the disk full
			}
			return err
		}
		s.cfg.Log.Debug("download was interrupted", "url", file.url, "err", err)
		progress(strings.TrimPrefix(file.label+": waiting for the server", ": "))
		if !wait.Sleep(ctx, time.Second<<failed) {
			return ctx.Err()
		}
	}
	if err = check(ctx, f, file); err == nil {
		err = f.Sync()
	}
	if err != nil {
		os.Remove(at) // after a failed sync, the next attempt would verify the page cache instead of the disk
		return err
	}
	return nil
}

func check(ctx context.Context, f *os.File, file remoteFile) error {
	sum := sha256.New()
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	if _, err := io.Copy(sum, wait.Reader(ctx, f)); err != nil {
		return err
	}
	if got := hex.EncodeToString(sum.Sum(nil)); got != file.sha256 {
		return errStale{api.Errorf(api.Unavailable, "Hash mismatch for %s: %s != %s", file.url, got, file.sha256).
			WithHint("the file does not match the image server's index; try again later")}
	}
	return nil
}

// A temporaryError is a server error that a retry may resolve.
type temporaryError struct{ error }

func (e *temporaryError) Unwrap() error { return e.error }

func broken(file remoteFile, err error) error {
	if errors.As(err, new(*api.Error)) {
		return err
	}
	if outer, ok := errors.AsType[*url.Error](err); ok {
		err = outer.Err // it repeats the address
	}
	return &temporaryError{api.Errorf(api.Unavailable, "Unable to fetch %s: %v", file.url, err).
		WithHint("the image server may be down; repeat the command to resume the download")}
}

// resumeDownload fetches the missing end of a file, and returns the number of bytes received.
func (s *Service) resumeDownload(ctx context.Context, client *http.Client, f *os.File, file remoteFile, limit int64, progress func(string)) (int64, error) {
	there, err := f.Seek(0, io.SeekEnd)
	if err != nil || file.size > 0 && there == file.size {
		return 0, err
	}
	failed := func(err error) error {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return broken(file, err)
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, file.url, nil)
	if err != nil {
		return 0, err
	}
	r.Header.Set("User-Agent", s.cfg.Agent)
	r.Header.Set("Accept-Encoding", "identity") // so that parts fit together
	if there > 0 {
		r.Header.Set("Range", fmt.Sprintf("bytes=%d-", there))
	}
	answer, err := client.Do(r)
	if err != nil {
		return 0, failed(err)
	}
	if file.mayBeForm && answer.StatusCode == http.StatusOK && isForm(answer) {
		return 0, &formError{answer}
	}
	defer answer.Body.Close()
	switch answer.StatusCode {
	case http.StatusPartialContent:
		if !strings.HasPrefix(answer.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", there)) {
			return 0, errors.Join(f.Truncate(0), failed(errors.New("the server sent a different range than requested")))
		}
	case http.StatusOK, http.StatusRequestedRangeNotSatisfiable:
		if err := f.Truncate(0); err != nil {
			return 0, err
		}
		there = 0
		if answer.StatusCode != http.StatusOK {
			return 0, failed(errors.New(answer.Status))
		}
	case http.StatusNotFound, http.StatusGone:
		return 0, errStale{api.Errorf(api.NotFound, "Unable to fetch %s: resource not found", file.url)}
	case http.StatusRequestTimeout, http.StatusTooManyRequests:
		return 0, failed(errors.New(answer.Status))
	default:
		err := failed(errors.New(answer.Status))
		if answer.StatusCode < http.StatusInternalServerError {
			err = errors.Unwrap(err) // it would answer the same again
		}
		return 0, err
	}
	if file.size > 0 && answer.ContentLength >= 0 && there+answer.ContentLength != file.size {
		return 0, errStale{api.Errorf(api.Unavailable, "%s has %d bytes, but the image server's index lists %d", file.url, there+answer.ContentLength, file.size).
			WithHint("the image server may be updating its files; try again later")}
	}
	if _, err := f.Seek(there, io.SeekStart); err != nil {
		return 0, err
	}
	all := file.size
	if all == 0 && answer.ContentLength > 0 {
		all = there + answer.ContentLength
	}
	shown := newMeter(all, strings.TrimPrefix(file.label+": ", ": "), progress)
	shown.read, shown.before = there, there
	body := shown.reader(answer.Body)
	if file.size > 0 {
		body = io.LimitReader(body, file.size-there+1) // one that is longer is the wrong one: the rest would only fill the disk
	}
	got, err := copyLimited(filepath.Dir(f.Name()), f, body, limit-there)
	switch {
	case err != nil && archive.IsFull(err), errors.Is(err, api.ProjectLimit):
		return got, err
	case err != nil:
		return got, failed(err)
	case there+got < file.size:
		return got, failed(io.ErrUnexpectedEOF)
	}
	return got, nil
}

// copyLimited copies a body to out. It leaves the reserve free on the disk of dir, and fails with api.ProjectLimit
// beyond limit bytes.
func copyLimited(dir string, out io.Writer, body io.Reader, limit int64) (n int64, err error) {
	for {
		room, reserve, err := free(dir)
		if err != nil {
			return n, err
		}
		step := max(reserve/16, 64<<10)
		if room < reserve+step {
			return n, fmt.Errorf("%d bytes are reserved for the database: %w", reserve, syscall.ENOSPC)
		}
		if left := max(limit-n, 0); left < step {
			step = left + 1
		}
		part, err := io.CopyN(out, body, step)
		n += part
		if n > limit {
			return n, tooLarge(limit)
		}
		if errors.Is(err, io.EOF) {
			return n, nil
		}
		if err != nil {
			return n, err
		}
	}
}

// sweepPartial removes incomplete downloads older than partialTTL.
func (s *Service) sweepPartial() error {
	entries, err := os.ReadDir(filepath.Join(s.cfg.Dir, partial))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		info, statErr := e.Info()
		if statErr != nil || s.cfg.Now().Sub(info.ModTime()).Abs() < partialTTL {
			continue // it is gone, or still of use
		}
		err = errors.Join(err, os.Remove(filepath.Join(s.cfg.Dir, partial, e.Name())))
	}
	return err
}

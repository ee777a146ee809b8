package restic

import (
	"net/url"
	"regexp"
	"strings"
	"time"
	"unicode"

	"incusd/api"
)

// These are for errors.Is. They are the details of api errors, so they also survive a call to another member.
const (
	ErrNoRepository  api.Detail = "no_repository"
	ErrWrongPassword api.Detail = "wrong_repository_password"
	ErrLocked        api.Detail = "repository_locked"
	ErrDamaged       api.Detail = "repository_damaged"
)

// restic has one exit code for most failures, so its messages have to tell them apart.
var (
	isFull    = regexp.MustCompile(`(?i)no space left|quota exceeded|insufficient storage`)
	isDenied  = regexp.MustCompile(`(?i)\(40[13]\)|access denied|permission denied|signature we calculated|access key id`)
	isMissing = regexp.MustCompile(`no such file or directory|does not exist`)
	isDamaged = regexp.MustCompile(`repository contains errors|(is|be) damaged|invalid data returned|ciphertext verification failed|` +
		`not found in (the )?repository|config file has zero size|packs from index missing|index is not complete|` +
		`pack size does not match`)
	isInitialized = regexp.MustCompile(`config file already exists|already initialized|already contains (keys|snapshots)`)
	userInfo      = regexp.MustCompile(`(https?://)[^/\s]*@`)
)

func exitError(r Repository, code int, cause string) error {
	address := RedactURL(r.URL)
	switch code {
	case 10:
		return api.Errorf(api.Unavailable, "There is no repository at %s", address).WithDetail(ErrNoRepository).
			WithHint("check the URL, and that a local repository's disk is mounted on every member")
	case 11:
		return api.Errorf(api.Unavailable, "The repository %s is locked: %s", address, clean(r, cause)).WithDetail(ErrLocked).
			WithHint("try again when that process has finished; the lock of a dead host expires after 30 minutes")
	case 12:
		return api.Errorf(api.BadRequest, "Wrong password for the repository %s", address).WithDetail(ErrWrongPassword).
			WithHint("use the password from the repository's recovery kit")
	}
	return classify(r, cause)
}

// classify returns the error for one or more of restic's messages.
func classify(r Repository, cause string) error {
	describe := func(reason api.Reason, what string) *api.Error {
		return api.Errorf(reason, "The repository %s %s: %s", RedactURL(r.URL), what, clean(r, cause))
	}
	switch {
	case isSFTP(r) && strings.Contains(cause, "unable to start the sftp session"):
		return describe(api.Unavailable, "cannot be reached with ssh").
			WithHint("root must be able to log in without a prompt on every member; its key, known_hosts and SSH configuration must be " +
				"under /root or /etc, because restic does not see the other directories of the host")
	case strings.Contains(cause, "bucket does not exist"):
		return exitError(r, 10, cause)
	case isInitialized.MatchString(cause):
		return api.Errorf(api.Conflict, "There already is a repository at %s", RedactURL(r.URL)).
			WithHint("open it with its password, or choose another location")
	case isFull.MatchString(cause):
		return describe(api.DiskFull, "cannot be written").WithHint("free some space on that disk or server, or raise its quota")
	case isDenied.MatchString(cause):
		return describe(api.Unavailable, "refuses access").
			WithHint("check the credentials and their permissions; an append-only repository refuses deletions")
	case isDamaged.MatchString(cause):
		return damaged(r, cause)
	}
	return describe(api.Unavailable, "cannot be used").WithHint("check its URL, and that its server or disk works, then try again")
}

func damaged(r Repository, cause string) *api.Error {
	return api.Errorf(api.SourceUnreadable, "The repository %s is damaged: %s", RedactURL(r.URL), clean(r, cause)).WithDetail(ErrDamaged).
		WithHint(`see "Repair a damaged repository" in docs/how-to/backups.md`)
}

func noProgress(r Repository, timeout time.Duration) error {
	return api.Errorf(api.Timeout, "restic has made no progress with the repository %s for %v", RedactURL(r.URL), timeout).
		WithHint("check that the repository's server or disk responds on that member")
}

func unexpectedOutput(problem any) error {
	return api.Errorf(api.Internal, "Unexpected output of restic: %v", problem).
		WithHint("try restic 0.18, with which this release was tested")
}

// clean makes restic's messages fit for an error: without secrets and control characters, and of bounded length.
func clean(r Repository, text string) string {
	secrets := []string{r.Password, r.Env["RESTIC_REST_PASSWORD"], r.Env["AWS_SECRET_ACCESS_KEY"], r.Env["AWS_SESSION_TOKEN"]}
	if u, err := url.Parse(strings.TrimPrefix(r.URL, "rest:")); err == nil {
		password, _ := u.User.Password()
		secrets = append(secrets, password)
	}
	for _, name := range proxyVariables {
		if u, err := url.Parse(r.Env[name]); err == nil {
			password, _ := u.User.Password()
			secrets = append(secrets, password)
		}
	}
	text = userInfo.ReplaceAllString(text, "$1")
	for _, secret := range secrets {
		if secret != "" {
			text = strings.ReplaceAll(text, secret, "[redacted]")
		}
	}
	text = strings.Join(strings.FieldsFunc(text, func(c rune) bool { return unicode.IsSpace(c) || !unicode.IsPrint(c) }), " ")
	if half := 400; len(text) > 2*half {
		text = text[:half] + " ... " + text[len(text)-half:]
	}
	return strings.ToValidUTF8(text, "?")
}

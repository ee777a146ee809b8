package restic

import (
	"log/slog"
	"maps"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"incusd/api"
)

// A Repository says where a repository is, and how to open it.
type Repository struct {
	URL, Password string
	// Env has the credentials and options of the backend, under the names that restic documents.
	Env map[string]string
	// UploadLimit is in bytes per second, and is rounded up to whole KiB. 0 means no limit.
	UploadLimit int64
}

// LogValue keeps the secrets out of logs.
func (r Repository) LogValue() slog.Value { return slog.StringValue(RedactURL(r.URL)) }

// maxValue is the length of the longest URL, password or variable, in bytes.
const maxValue = 4096

// proxyVariables name the proxy of one repository. restic does not get the daemon's proxy: that is for images from the internet, and
// may not reach a storage server in the local network.
var proxyVariables = []string{"HTTPS_PROXY", "HTTP_PROXY"}

// variables has the permitted names of Repository.Env by backend. None of them names a program or a file.
var variables = map[string][]string{
	"rest": append([]string{"RESTIC_REST_PASSWORD", "RESTIC_REST_USERNAME"}, proxyVariables...),
	"s3":   append([]string{"AWS_ACCESS_KEY_ID", "AWS_DEFAULT_REGION", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"}, proxyVariables...),
}

func isSFTP(r Repository) bool { return strings.HasPrefix(r.URL, "sftp:") }

// sftpURL matches the two forms after "sftp:", and captures the user, the host and the port of each. They become arguments of ssh,
// so none may look like an option.
var sftpURL = regexp.MustCompile(
	`^(?://(\w[\w.-]*@)?(\w[\w.-]*|\[[0-9a-fA-F:]+\])(?::(\d{1,5}))?/|(\w[\w.-]*@)?(\w[\w.-]*):)[^@]+$`)

// CheckRepository validates r without accessing it. Its errors are api.BadRequest.
func CheckRepository(r Repository) error {
	if err := checkURL(r.URL); err != nil {
		return err
	}
	switch {
	case r.Password == "" || !isPlain(r.Password) || strings.TrimSpace(r.Password) != r.Password:
		return api.Errorf(api.BadRequest, "Invalid repository password").
			WithHint("use one line of 1 to %d bytes, without white space at its ends", maxValue)
	case r.UploadLimit < 0:
		return api.Errorf(api.BadRequest, "The upload limit is negative").WithHint("use 0 for no limit")
	}
	backend, _, _ := strings.Cut(r.URL, ":")
	for _, name := range slices.Sorted(maps.Keys(r.Env)) {
		switch {
		case variables[backend] == nil:
			return api.Errorf(api.BadRequest, "Local and SFTP repositories take no variables").WithHint("remove the variables")
		case !slices.Contains(variables[backend], name):
			return api.Errorf(api.BadRequest, "The variable %.40q isn't supported for %s repositories", name, backend).
				WithHint("use only %s", strings.Join(variables[backend], ", "))
		case !isPlain(r.Env[name]):
			return api.Errorf(api.BadRequest, "Invalid value of %s", name).WithHint("use one line of at most %d bytes", maxValue)
		case slices.Contains(proxyVariables, name) && parseHTTP(r.Env[name]) == nil: // restic would ignore it
			return api.Errorf(api.BadRequest, "Invalid value of %s", name).WithHint("use http://HOST:PORT or http://USER:PASSWORD@HOST:PORT")
		}
	}
	isPlainHTTP := strings.HasPrefix(r.URL, backend+":http://")
	if isPlainHTTP && r.Env["HTTPS_PROXY"] != "" && r.Env["HTTP_PROXY"] == "" ||
		!isPlainHTTP && r.Env["HTTP_PROXY"] != "" && r.Env["HTTPS_PROXY"] == "" {
		return api.Errorf(api.BadRequest, "The proxy variable does not apply to the repository's URL").
			WithHint("set HTTPS_PROXY for an https URL, and HTTP_PROXY for an http URL")
	}
	// Without keys, restic would search for credentials, finally at the metadata service of a cloud.
	if backend == "s3" && (r.Env["AWS_ACCESS_KEY_ID"] == "" || r.Env["AWS_SECRET_ACCESS_KEY"] == "") {
		return api.Errorf(api.BadRequest, "An S3 repository needs access keys").
			WithHint("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; instance roles aren't supported")
	}
	return nil
}

func isPlain(s string) bool { return len(s) <= maxValue && !strings.ContainsFunc(s, unicode.IsControl) }

func checkURL(address string) error {
	backend, rest, _ := strings.Cut(address, ":")
	valid, form := false, "an absolute path, or a URL that begins with sftp:, rest: or s3:"
	switch {
	case path.IsAbs(address):
		valid = path.Clean(address) != "/"
	case backend == "sftp":
		valid, form = sftpURL.MatchString(rest), "sftp:USER@HOST:/PATH or sftp://USER@HOST:PORT//PATH, without a password"
	case backend == "rest":
		valid, form = parseHTTP(rest) != nil, "rest:https://HOST:PORT/PATH, and percent-encode special characters of a password"
	case backend == "s3":
		if !strings.HasPrefix(rest, "http") { // restic's own rule
			rest = "https://" + strings.TrimPrefix(rest, "//")
		}
		u := parseHTTP(rest)
		valid, form = u != nil && u.User == nil && strings.Trim(u.Path, "/") != "", "s3:https://HOST/BUCKET/PATH, without keys"
	}
	if valid && isPlain(address) && strings.TrimSpace(address) == address {
		return nil
	}
	return api.Errorf(api.BadRequest, "Invalid repository URL %.200q", RedactURL(address)).WithHint("use %s", form)
}

// parseHTTP returns nil for anything but an HTTP or HTTPS URL that ends with its path. An "@" in the path is most likely the end
// of a password that contains a slash.
func parseHTTP(address string) *url.URL {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" {
		return nil
	}
	if strings.ContainsAny(address, "?#") || strings.Contains(u.Path, "@") {
		return nil
	}
	return u
}

var (
	urlPrefix   = regexp.MustCompile(`^((rest|s3|sftp):)?(https?:)?(//)?`)
	sftpAccount = regexp.MustCompile(`^sftp:(//)?[\w.-]+@[^@]*$`)
)

// RedactURL returns a repository's URL without credentials. The URL need not be valid.
func RedactURL(address string) string {
	if path.IsAbs(address) || sftpAccount.MatchString(address) {
		return address
	}
	if _, host, ok := strings.CutLast(address, "@"); ok {
		address = urlPrefix.FindString(address) + host
	}
	address, _, _ = strings.Cut(address, "?")
	return address
}

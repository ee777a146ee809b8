package restic

import (
	"bytes"
	"cmp"
	"io"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/shared/bounded"
)

// Limits of what is kept of restic's output.
const (
	maxDocument = 128 << 20 // bytes of one JSON value
	maxLine     = 1 << 20   // bytes
	maxMessages = 8
	maxRetries  = 256 // requests whose retries are timed
)

type writerFunc func(p []byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// splitLines returns a writer that passes each line to handle, truncated to maxLine.
func splitLines(handle func(line []byte)) io.Writer {
	var pending []byte
	return writerFunc(func(p []byte) (int, error) {
		for part := range bytes.Lines(p) {
			pending = append(pending, part[:min(len(part), maxLine-len(pending))]...)
			if part[len(part)-1] == '\n' {
				handle(bytes.TrimSpace(pending))
				pending = pending[:0]
			}
		}
		return len(p), nil
	})
}

// An output interprets what one process prints. Its writers never fail, since a broken pipe would kill restic with its lock.
type output struct {
	command    command
	repository Repository
	// failed is closed once restic should be stopped.
	failed chan struct{}

	mu           sync.Mutex
	err          error
	lastProgress time.Time
	retries      map[string]retry // by request
	messages     []string         // the first and the last ones
}

// A retry describes the failures of a request. Its current attempt may take long without failing, as under an upload limit.
type retry struct {
	first, last time.Time
	cause       string
}

func newOutput(r Repository, cmd command) *output {
	return &output{command: cmd, repository: r, failed: make(chan struct{}), lastProgress: time.Now(), retries: map[string]retry{}}
}

func (o *output) fail(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if err != nil && o.err == nil {
		o.err = err
		close(o.failed)
	}
}

func (o *output) failure() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.err
}

func (o *output) progressed() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lastProgress = time.Now()
}

// clockFields matches the parts of a status line that change without any progress.
var clockFields = regexp.MustCompile(`^\[[0-9:]+\]|"seconds_\w+":\d+,?`)

func (o *output) stdout() io.Writer {
	if o.command.stdout != nil {
		return writerFunc(func(p []byte) (int, error) {
			if o.failure() == nil {
				_, err := o.command.stdout.Write(p)
				o.fail(err)
				o.progressed()
			}
			return len(p), nil
		})
	}
	var previous []byte
	return splitLines(func(line []byte) {
		if status := clockFields.ReplaceAll(line, nil); len(status) > 0 && !bytes.Equal(status, previous) {
			previous = status
			o.progressed()
		}
		if o.command.onLine != nil && o.failure() == nil {
			o.fail(o.command.onLine(line))
		}
	})
}

// requestReport matches restic's reports about a request to the repository.
var requestReport = regexp.MustCompile(
	`^((?:Save|Load|Stat|List|Remove)\(.*?\)) (?:returned error, retrying after \S+: (.*)|failed: .*|(operation successful) .*)`)

func (o *output) stderr() io.Writer {
	return splitLines(func(line []byte) {
		message := parseMessage(line)
		report := requestReport.FindStringSubmatch(message)
		if report != nil {
			o.track(report[1], report[2])
		}
		switch {
		case report != nil && report[2] != "":
			if o.command.kind == probe || isFull.MatchString(report[2]) || strings.Contains(report[2], "read-only file system") {
				o.fail(classify(o.repository, report[2]))
			}
		case message != "" && (report == nil || report[3] == ""):
			o.record(message)
			if o.command.onWarning != nil {
				o.fail(o.command.onWarning(message))
			}
		}
	})
}

// track records that a request is retried for a cause, or that it has ended if there is none.
func (o *output) track(request, cause string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	known, ok := o.retries[request]
	switch {
	case cause == "":
		delete(o.retries, request)
	case ok || len(o.retries) < maxRetries:
		o.retries[request] = retry{cmp.Or(known.first, time.Now()), time.Now(), cause}
	}
}

func (o *output) record(message string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.messages) == maxMessages {
		o.messages = append(o.messages[:maxMessages/2], o.messages[maxMessages/2+1:]...)
	}
	o.messages = append(o.messages, message)
}

// overdue fails if restic has retried a request, or made no progress, for longer than timeout.
func (o *output) overdue(timeout time.Duration) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	stalled := time.Since(o.lastProgress) > timeout
	for _, r := range o.retries {
		if stalled || r.last.Sub(r.first) > timeout {
			return classify(o.repository, r.cause)
		}
	}
	if stalled {
		return noProgress(o.repository, timeout)
	}
	return nil
}

// result returns the error of a process that has exited.
func (o *output) result(state *os.ProcessState) error {
	if err := o.failure(); err != nil || state.Success() {
		return err
	}
	if state.ExitCode() < 0 {
		return api.Errorf(api.Unavailable, "restic was terminated (%v)", state).
			WithHint("try again; the member's kernel log shows whether it ran out of memory")
	}
	return exitError(o.repository, state.ExitCode(), cmp.Or(strings.Join(o.messages, "; "), state.String()))
}

// fileError begins the message of an error about one file, which restic reports before it continues.
const fileError = "file error: "

// parseMessage returns the text of a line on the standard error, which is JSON in some releases and for some errors.
func parseMessage(line []byte) string {
	var m struct {
		Type          string `json:"message_type"`
		Message, Item string
		Error         struct{ Message string }
	}
	if bounded.Unmarshal(line, &m, bounded.Small) != nil {
		return string(line)
	}
	if m.Type != "error" {
		return m.Message
	}
	if strings.Contains(m.Error.Message, strings.TrimPrefix(m.Item, sourceDir+"/")) {
		return fileError + m.Error.Message
	}
	return fileError + m.Item + ": " + m.Error.Message
}

var (
	versionLine = regexp.MustCompile(`^restic (\d{1,4}\.\d{1,4}\.\d{1,4})`)
	fullID      = regexp.MustCompile(`^[0-9a-f]{64}$`)
)

func isID(id string) bool { return fullID.MatchString(id) }

// parseVersion returns "" for the output of another program.
func parseVersion(out []byte) string {
	if match := versionLine.FindSubmatch(out); match != nil {
		return string(match[1])
	}
	return ""
}

func versionNumbers(version string) (numbers []int) {
	for part := range strings.SplitSeq(version, ".") {
		n, _ := strconv.Atoi(part)
		numbers = append(numbers, n)
	}
	return numbers
}

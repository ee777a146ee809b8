package network

import (
	"bufio"
	"io"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
)

// dnsmasq names every host file at each reload, and has no log level. In syslog that would bury the daemon's own lines, whose
// unit it shares. It therefore logs to a file, which needs no reader while the daemon is down. The daemon copies the lines that
// are not routine into its own log, and empties the file.
const (
	logFile = "dnsmasq.log"
	// logInterval is the time between two reads of the file.
	logInterval = 2 * time.Second
	// maxLogSize is the size in bytes from which the file is emptied even while dnsmasq is writing, which may lose a line.
	maxLogSize = 1 << 20
	// maxLogLines limits the lines that one read copies. Containers can provoke errors at will.
	maxLogLines = 10
)

// routineMessage matches the messages of dnsmasq about its start, its reloads and its exit.
var routineMessage = regexp.MustCompile(`^(read /|reading /|inotify[:,] |cleared cache|started, version|compile time options|` +
	`exiting on receipt|using (only locally-known|nameserver|local addresses)|DNS service limited|DHCP(v6)?, |` +
	`DHCPv6 stateless on|DHCPv4-derived|` +
	`router advertisement on|IPv6 router advertisement enabled|SLAAC-CONFIRM|RTR-|(stopped )?listening on)`)

// hostFileMessage matches its complaints about a host file that the daemon has just removed or replaced. A reload follows.
var hostFileMessage = regexp.MustCompile(`/(` + leasesDir + `|` + namesDir + `|` + hostsDir + `)/[^/]+: No such file or directory$|` +
	`^duplicate dhcp-host IP address .*/` + leasesDir + `/`)

// configuresLogging reports whether raw.dnsmasq has a logging option. The log is then left as the administrator has set it.
func configuresLogging(n Network) bool {
	isOption := func(line string) bool { return strings.HasPrefix(strings.TrimSpace(line), "log-") }
	return slices.ContainsFunc(strings.Split(n.Config["raw.dnsmasq"], "\n"), isOption)
}

// logArgs creates the log file, and returns the arguments that select it. On a full disk there are none, so that dnsmasq starts.
func (s *server) logArgs() []string {
	file, err := os.OpenFile(s.logFile, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return nil
	}
	file.Close()
	return []string{"--log-facility=" + s.logFile}
}

// relayLog copies the log of dnsmasq into the daemon's until stop is called.
func (s *server) relayLog() (stop func()) {
	relay := logRelay{path: s.logFile, log: s.log}
	stopped, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		ticker := time.NewTicker(logInterval)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				relay.drain()
			case <-stopped:
				relay.drain()
				relay.drain() // empties the file, so that the next relay repeats nothing
				return
			}
		}
	}()
	return func() {
		close(stopped)
		<-done
	}
}

// A logRelay reads the log file of one dnsmasq.
type logRelay struct {
	path string
	log  *slog.Logger
	// offset is the end of the last line that has been read.
	offset int64
}

// drain logs the new lines that are not routine, each once. It empties the file if there were no new lines, or if it is large.
func (r *logRelay) drain() {
	file, err := os.OpenFile(r.path, os.O_RDWR, 0)
	if err != nil {
		return // dnsmasq logs to syslog
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return
	}
	start := min(r.offset, info.Size()) // the administrator may have emptied the file
	r.offset = start
	var messages []string
	omitted := 0
	for lines := bufio.NewReader(io.NewSectionReader(file, start, info.Size()-start)); ; {
		line, err := lines.ReadString('\n')
		if err != nil {
			break
		}
		r.offset += int64(len(line))
		_, message, _ := strings.Cut(strings.TrimSpace(line), "]: ") // after the time and "dnsmasq[PID"
		switch {
		case message == "" || routineMessage.MatchString(message) || hostFileMessage.MatchString(message):
		case slices.Contains(messages, message):
		case len(messages) < maxLogLines:
			messages = append(messages, message)
		default:
			omitted++
		}
	}
	if isIdle := r.offset == start; info.Size() > 0 && (isIdle || r.offset > maxLogSize) && file.Truncate(0) == nil {
		r.offset = 0
	}
	for _, message := range messages {
		r.log.Warn("dnsmasq reported a problem", "message", message)
	}
	if omitted > 0 {
		r.log.Warn("dnsmasq reported more problems", "omitted", omitted)
	}
}

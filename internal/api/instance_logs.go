package api

import (
	"bytes"
	"context"
	"errors"
	"io"
	"mime"
	"net/http"
	"net/url"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/host/proxy"
	"incusd/internal/host/runtime"
	"incusd/internal/raftstore"
	"incusd/internal/server/operations"
	"incusd/internal/state"
)

// lxcLog is the log that all containers have. Each relay of a proxy device has another.
const lxcLog = "lxc.log"

// textAttachment sends a text as an attachment with that file name, and closes it.
func (s *Server) textAttachment(c *call, name string, text io.ReadSeekCloser) reply {
	return s.longAnswer(c, func(w http.ResponseWriter, r *http.Request) error {
		defer text.Close()
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Header().Set("Content-Disposition", mime.FormatMediaType("inline", map[string]string{"filename": name}))
		http.ServeContent(w, r, "", time.Time{}, text)
		return context.Cause(r.Context())
	})
}

// inMemory wraps a buffer for textAttachment.
func inMemory(text []byte) io.ReadSeekCloser { return memory{bytes.NewReader(text)} }

type memory struct{ *bytes.Reader }

func (memory) Close() error { return nil }

// subresourceURL returns the URL of a subresource of an instance.
func subresourceURL(i *state.Instance, parts ...string) string {
	for n, part := range parts {
		parts[n] = url.PathEscape(part)
	}
	return api.InProject(resource("instances", i.Name)+"/"+strings.Join(parts, "/"), i.Project)
}

// logsGet lists the logs of an instance: GET /1.0/instances/NAME/logs.
func (s *Server) logsGet(_ *call, view *raftstore.View, i *state.Instance) (reply, error) {
	names, err := s.cfg.Instances.Logs.ProxyLogs(i)
	urls := []string{subresourceURL(i, "logs", lxcLog)}
	for _, name := range names {
		urls = append(urls, subresourceURL(i, "logs", name))
	}
	return ok(view, urls), err
}

// checkLog rejects invalid log names, and logs that containers do not have.
func checkLog(name string) error {
	switch {
	case name == lxcLog, proxy.IsLog(name):
		return nil
	case strings.HasPrefix(name, "migration_"), strings.HasPrefix(name, "snapshot_"):
		return api.Errorf(api.NotFound, "Log file %q not found", name)
	}
	return api.Errorf(api.BadRequest, "Log file name %q not valid", name)
}

// logGet returns a log of an instance: GET /1.0/instances/NAME/logs/FILE.
func (s *Server) logGet(c *call, _ *raftstore.View, i *state.Instance) (reply, error) {
	name := c.name("file")
	if err := checkLog(name); err != nil {
		return reply{}, err
	}
	var text []byte
	var err error
	if name == lxcLog {
		text, err = s.cfg.Instances.Logs.Log(i)
	} else {
		text, err = s.cfg.Instances.Logs.ProxyLog(i, name)
	}
	if err != nil {
		return reply{}, err
	}
	s.emitInstancePartEvent(c, i, subresourceURL(i, "logs", name), "log-retrieved", nil)
	return s.textAttachment(c, name, inMemory(text)), nil
}

// logDelete deletes the log of a proxy device: DELETE /1.0/instances/NAME/logs/FILE.
func (s *Server) logDelete(c *call, _ *raftstore.View, i *state.Instance) (reply, error) {
	name := c.name("file")
	if err := checkLog(name); err != nil {
		return reply{}, err
	}
	if name == lxcLog {
		return reply{}, api.Errorf(api.BadRequest, "Only log files excluding qemu.log and lxc.log may be deleted")
	}
	if err := s.cfg.Instances.Logs.DeleteProxyLog(i, name); err != nil {
		return reply{}, err
	}
	s.emitInstancePartEvent(c, i, subresourceURL(i, "logs", name), "log-deleted", nil)
	return empty, nil
}

// outputsGet lists the recorded output of commands: GET /1.0/instances/NAME/logs/exec-output.
func (s *Server) outputsGet(c *call, view *raftstore.View, i *state.Instance) (reply, error) {
	names, err := s.cfg.Instances.Logs.Recorded(c.Context(), i)
	urls := make([]string, len(names))
	for n, name := range names {
		urls[n] = outputURL(i, name)
	}
	return ok(view, urls), err
}

func outputURL(i *state.Instance, name string) string {
	return subresourceURL(i, "logs", "exec-output", name)
}

// outputGet returns the recorded output of a command: GET /1.0/instances/NAME/logs/exec-output/FILE.
func (s *Server) outputGet(c *call, _ *raftstore.View, i *state.Instance) (reply, error) {
	file, err := s.cfg.Instances.Logs.OpenRecorded(c.Context(), i, c.name("file"))
	if err != nil {
		return reply{}, err
	}
	s.emitInstancePartEvent(c, i, outputURL(i, c.name("file")), "log-retrieved", nil)
	return s.textAttachment(c, c.name("file"), file), nil
}

// outputDelete deletes recorded output: DELETE /1.0/instances/NAME/logs/exec-output/FILE.
func (s *Server) outputDelete(c *call, _ *raftstore.View, i *state.Instance) (reply, error) {
	if err := s.cfg.Instances.Logs.DeleteRecorded(c.Context(), i, c.name("file")); err != nil {
		return reply{}, err
	}
	s.emitInstancePartEvent(c, i, outputURL(i, c.name("file")), "log-deleted", nil)
	return empty, nil
}

// runRecorded runs a command without WebSockets, and records its output.
func (s *Server) runRecorded(ctx context.Context, op *operations.Op, i *state.Instance, start func(context.Context) (*runtime.Process, error)) error {
	urls, files := map[string]string{}, map[string]io.WriteCloser{}
	for stream, ending := range map[string]string{streamStdout: "stdout", streamStderr: "stderr"} {
		name := "exec_" + op.ID() + "." + ending
		file, err := s.cfg.Instances.Logs.Record(ctx, i, name)
		if err != nil {
			return err
		}
		defer file.Close()
		urls[stream], files[stream] = outputURL(i, name), file
	}
	return runDetached(ctx, op, start, files[streamStdout], files[streamStderr], map[string]any{"output": urls})
}

// record copies a command's output, and drains it even if writing fails.
func record(to io.Writer, out io.ReadCloser) error {
	defer out.Close()
	_, err := io.Copy(to, out)
	_, left := io.Copy(io.Discard, out)
	return errors.Join(err, left)
}

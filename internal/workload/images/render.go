package images

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/flosch/pongo2/v6"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/shared/bounded"
)

// RenderFlag is the argument with which this program must call RenderMain.
const RenderFlag = "--render-template"

// The limits for one template.
const (
	renderSeconds = 3
	renderMemory  = 256 << 20
)

// A rendering is a template with its input.
type rendering struct {
	Text            []byte
	Target, Trigger string
	Properties      map[string]string
	About           TemplateData
}

// variables returns what the template can name: plain texts and maps, because a template can call the methods of a value.
func (r rendering) variables() pongo2.Context {
	about := r.About
	instance := map[string]string{
		"name": about.Name, "type": "container", "architecture": about.Architecture,
		"ephemeral": strconv.FormatBool(about.Ephemeral), "privileged": strconv.FormatBool(about.Privileged),
	}
	return pongo2.Context{
		"trigger": r.Trigger, "path": r.Target, "instance": instance, "container": instance,
		"config": about.Config, "devices": about.Devices, "properties": r.Properties,
		"config_get": func(key, missing *pongo2.Value) *pongo2.Value {
			value, ok := about.Config[key.String()]
			if !ok {
				return missing
			}
			return pongo2.AsValue(strings.TrimRight(value, "\r\n"))
		},
	}
}

var (
	// fileTags read files of the host.
	fileTags = []string{"extends", "import", "include", "ssi"}
	// unbounded matches tags, filters and operators, which can use any amount of time or memory, except for conditionals.
	unbounded   = regexp.MustCompile(`\{%|[|+*^]`)
	conditional = regexp.MustCompile(`\{%-? *(if|elif|else|endif) `)
)

// render renders the template. Only a process can be stopped at a limit, so a template that needs limits gets its own.
func (r rendering) render(ctx context.Context) ([]byte, error) {
	if !unbounded.Match(conditional.ReplaceAll(r.Text, nil)) {
		return r.execute()
	}
	input, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, "/proc/self/exe", RenderFlag)
	cmd.Stdin, cmd.Env = bytes.NewReader(input), []string{"GOMAXPROCS=1", "GOTRACEBACK=none"}
	out, messages, err := bounded.Run(cmd)
	switch exit, exited := errors.AsType[*exec.ExitError](err); {
	case !exited || ctx.Err() != nil:
		return out, cmp.Or(ctx.Err(), err)
	case exit.ExitCode() == 1:
		return nil, api.Errorf(api.BadRequest, "%.8192s", messages)
	}
	return nil, api.Errorf(api.TooLarge, "The template needs more than %d seconds of CPU time or %d MiB of memory", renderSeconds, renderMemory>>20).
		WithHint("simplify it: incus config template edit")
}

// RenderMain is the main function of the process that render starts. It returns the exit code.
func RenderMain() int {
	var r rendering
	var pages uint64
	var out []byte
	statm, err := os.ReadFile("/proc/self/statm")
	if err == nil {
		_, err = fmt.Sscan(string(statm), &pages)
	}
	space := pages*uint64(os.Getpagesize()) + renderMemory
	err = errors.Join(err, json.NewDecoder(os.Stdin).Decode(&r),
		os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0), // many may run at once
		unix.Setrlimit(unix.RLIMIT_AS, &unix.Rlimit{Cur: space, Max: space}),
		unix.Setrlimit(unix.RLIMIT_CPU, &unix.Rlimit{Cur: renderSeconds, Max: renderSeconds}))
	if err == nil {
		out, err = r.execute()
	}
	if err == nil {
		_, err = os.Stdout.Write(out)
	}
	if err != nil {
		fmt.Fprint(os.Stderr, err)
		return 1
	}
	return 0
}

// execute renders the template in this process.
func (r rendering) execute() (out []byte, err error) {
	set := pongo2.NewSet("image", noFiles{})
	for _, tag := range fileTags {
		if err := set.BanTag(tag); err != nil {
			return nil, err
		}
	}
	// A bug in the parser must not crash the daemon.
	defer func() {
		if cause := recover(); cause != nil {
			out = nil
			err = api.Errorf(api.BadRequest, "The template cannot be read: %v", cause)
		}
	}()
	// What comes out are files for programs, and not HTML.
	t, err := set.FromBytes(slices.Concat([]byte("{% autoescape off %}"), r.Text, []byte("{% endautoescape %}")))
	if err != nil {
		return nil, api.Errorf(api.BadRequest, "The template cannot be read: %v", err)
	}
	limited := &bounded.Buffer{Limit: maxRendered}
	if err := t.ExecuteWriterUnbuffered(r.variables(), limited); err != nil {
		return nil, api.Errorf(api.BadRequest, "The template cannot be rendered: %v", err)
	}
	if limited.Exceeded { // the library does not tell of every error of its writer
		return nil, api.Errorf(api.TooLarge, "The rendered template exceeds %d bytes", maxRendered)
	}
	return limited.Bytes(), nil
}

// noFiles has no templates, so that a template cannot use another one.
type noFiles struct{}

func (noFiles) Abs(_, name string) string     { return name }
func (noFiles) Get(string) (io.Reader, error) { return nil, fs.ErrNotExist }

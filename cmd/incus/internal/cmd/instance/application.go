package instance

import (
	"context"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/cmd/file"
	"incusd/internal/shared/textfmt"
)

// warnAboutApplication warns of the image's volumes that are on the root disk, and of oci.* keys on a system container. arg is the
// argument that has named the instance. The known volumes get no warning.
func warnAboutApplication(a *cli.App, arg string, i *api.Instance, known []string) {
	for _, key := range slices.Sorted(maps.Keys(i.Config)) {
		if strings.HasPrefix(key, "oci.") && !api.IsApplication(i.Config) {
			a.Noticef("Warning: %q has no effect: %s is not an application container", key, i.Name)
		}
	}
	remote := arg[:strings.IndexByte(arg, ':')+1]
	// An entry script may replace the directory with a link. persist follows that link, but would be too early before the first start.
	const advice = "once the application is up, move it into a volume"
	for _, dir := range api.ParseList(i.Config[api.ApplicationVolumesKey]) {
		if diskAt(i, dir) == "" && !slices.Contains(known, dir) {
			a.Noticef("Warning: The image keeps data in %q, which is on the root disk: a rebuild erases it.\n"+
				"Hint: %s: incus persist %s%s", dir, advice, textfmt.ShellWords(remote+i.Name, dir), api.ProjectFlag(i.Project))
		}
	}
}

// diskAt returns a disk other than the root disk that covers a path; nothing if there is none.
func diskAt(i *api.Instance, name string) string {
	for _, disk := range slices.Sorted(maps.Keys(i.ExpandedDevices)) {
		device := i.ExpandedDevices[disk]
		if point := path.Join("/", device["path"]); device["type"] == "disk" && point != "/" && file.IsWithin(path.Clean(name), point) {
			return disk
		}
	}
	return ""
}

// followConsoleLog prints the console log of an instance, and then its new output until the instance stops.
func followConsoleLog(ctx context.Context, a *cli.App, c *client.Client, name string, tail *int) error {
	console, err := c.Console(ctx, name, api.InstanceConsolePost{Type: api.ConsoleTypeLog, Tail: tail})
	if err != nil {
		return err
	}
	input, end := io.Pipe()
	defer end.Close()
	return console.Run(ctx, input, plainWriter{a})
}

// A plainWriter writes console output to stdout.
type plainWriter struct{ a *cli.App }

func (w plainWriter) Write(p []byte) (int, error) {
	_, err := w.a.Stdout.Write(plainText(w.a, p))
	return len(p), err
}

package instance

import (
	"context"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// warnAboutApplication warns of the image's volumes that are on the root disk, and of oci.* keys on a system container. arg is the
// argument that has named the instance.
func warnAboutApplication(a *cli.App, arg string, i *api.Instance) {
	for _, key := range slices.Sorted(maps.Keys(i.Config)) {
		if strings.HasPrefix(key, "oci.") && !api.IsApplication(i.Config) {
			a.Noticef("Warning: %q has no effect: %s is not an application container", key, i.Name)
		}
	}
	var pool string
	var mounted []string
	for _, device := range i.ExpandedDevices {
		if device["type"] == "disk" && device["path"] == "/" {
			pool = device["pool"]
		} else if device["type"] == "disk" {
			mounted = append(mounted, path.Join("/", device["path"])+"/")
		}
	}
	remote := arg[:strings.IndexByte(arg, ':')+1]
	flags := api.ProjectFlag(i.Project)
	if i.Location != "" && i.Location != "none" { // the volume must be on the instance's member
		flags += " --target " + i.Location
	}
	for n, dir := range api.ParseList(i.Config[api.ApplicationVolumesKey]) {
		if slices.ContainsFunc(mounted, func(point string) bool { return strings.HasPrefix(dir+"/", point) }) {
			continue
		}
		volume := fmt.Sprintf("%s-data%d", i.Name, n+1)
		a.Noticef("Warning: The image keeps data in %q, which is on the root disk: a rebuild erases it.\n"+
			"Hint: stop the instance, and attach a volume, which gets the files at the next start:\n"+
			"  incus storage volume create %s %s%s\n  incus storage volume attach %[2]s %[3]s %[5]s %[3]s %[6]s%[7]s",
			dir, remote+pool, volume, flags, i.Name, quoteWord(dir), api.ProjectFlag(i.Project))
	}
}

// quoteWord quotes a text of the image for a command that the user may paste into a shell.
func quoteWord(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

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

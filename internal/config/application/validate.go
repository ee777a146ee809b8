package application

import (
	"fmt"
	"slices"
	"strings"

	"incusd/internal/shared/textfmt"
)

// Limits of a Config. The arguments, the directory and the volumes are copied into the instance's row.
const (
	maxArgsSize = 64 << 10
	maxPaths    = 64
	maxPathSize = 1000
)

// Validate rejects a configuration that exceeds the limits, or that no process can have.
func (c Config) Validate() error {
	paths := slices.Concat(c.Volumes, c.Tmpfs, []string{c.Cwd, c.Home})
	switch {
	case len(textfmt.ShellWords(c.Args...)) > maxArgsSize:
		return fmt.Errorf("the entry point in %s is longer than %d bytes", File, maxArgsSize)
	case c.CommandIndex != nil && (*c.CommandIndex < 0 || *c.CommandIndex > len(c.Args)):
		return fmt.Errorf("the annotation %s of %s is outside the arguments", commandAnnotation, File)
	case len(c.Volumes)+len(c.Tmpfs) > maxPaths:
		return fmt.Errorf("%s has more than %d volumes and tmpfs mounts", File, maxPaths)
	case slices.ContainsFunc(paths, func(p string) bool { return len(p) > maxPathSize }):
		return fmt.Errorf("%s has a path of more than %d bytes", File, maxPathSize)
	case slices.ContainsFunc(slices.Concat(c.Args, c.Env, paths), func(text string) bool { return strings.Contains(text, "\x00") }):
		return fmt.Errorf("%s has a NUL character in an argument, a variable or a path", File)
	}
	return nil
}

// Environment returns the variables of Env by name.
func (c Config) Environment() map[string]string {
	variables := map[string]string{}
	for _, pair := range c.Env {
		if name, value, ok := strings.Cut(pair, "="); ok && name != "" {
			variables[name] = value
		}
	}
	return variables
}

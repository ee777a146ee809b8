package conf

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"go.yaml.in/yaml/v3"

	"incusd/api"
	"incusd/internal/shared/yamltext"
)

// A Config is the content of config.yml.
type Config struct {
	dirs Dirs
	root yaml.Node
	// remotes holds Local and the remotes of the global and user files, by name.
	remotes map[string]Remote
}

// Read loads the configuration. Without a file it has the default remotes.
func Read(d Dirs) (*Config, error) {
	c := &Config{dirs: d, remotes: map[string]Remote{}}
	found, err := readYAML(d.User, &c.root)
	switch {
	case errors.As(err, new(*fs.PathError)):
		return nil, fmt.Errorf("Unable to read the configuration file: %w", err)
	case err != nil:
		return nil, err
	}
	if !found {
		c.root = yaml.Node{Kind: yaml.MappingNode}
		put(&c.root, "default-remote", scalar(Local))
		remotes := mappingOf(&c.root, "remotes")
		dockerRemote().write(mappingOf(remotes, "docker"))
		imagesRemote().write(mappingOf(remotes, "images"))
		localRemote("").write(mappingOf(remotes, Local))
	}
	var global yaml.Node
	// An unreadable global file counts as missing, as in Incus.
	if _, err := readYAML(d.Global, &global); err != nil && !errors.As(err, new(*fs.PathError)) {
		return nil, err
	}
	return c, cmp.Or(c.collect(d.Global, &global, true), c.collect(d.User, &c.root, false))
}

// Defaults returns the default configuration without reading any file.
func Defaults() *Config {
	return &Config{remotes: map[string]Remote{Local: localRemote(""), "docker": dockerRemote(), "images": imagesRemote()}}
}

// readYAML parses the configuration file in dir into root. It reports whether the file exists.
func readYAML(dir string, root *yaml.Node) (bool, error) {
	if dir == "" {
		return false, nil
	}
	path := filepath.Join(dir, configFile)
	data, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, err
	}
	document, err := yamltext.Parse(data)
	if err != nil {
		return false, invalidConfigError(dir, err.Error())
	}
	*root = *document
	if document.Kind == yaml.DocumentNode {
		*root = *document.Content[0]
		root.HeadComment = cmp.Or(root.HeadComment, document.HeadComment)
		root.FootComment = cmp.Or(root.FootComment, document.FootComment)
	}
	if isEmpty(root) {
		*root = yaml.Node{Kind: yaml.MappingNode}
	}
	if root.Kind != yaml.MappingNode {
		return false, notMappingError(dir, root)
	}
	return true, nil
}

func invalidConfigError(dir, reason string) error {
	return api.Errorf(api.ConfigInvalid, "Unable to decode the configuration %s: %s", filepath.Join(dir, configFile), reason).
		WithHint("correct the file, or ignore it with --force-local")
}

func notMappingError(dir string, node *yaml.Node) error {
	return invalidConfigError(dir, fmt.Sprintf("line %d: a mapping is expected", node.Line))
}

// collect adds the remotes of one file. The user's file is read last, so it overrides global remotes of the same name.
func (c *Config) collect(dir string, root *yaml.Node, global bool) error {
	remotes := valueOf(root, "remotes")
	switch {
	case isEmpty(remotes):
		remotes = &yaml.Node{}
	case remotes.Kind != yaml.MappingNode:
		return notMappingError(dir, remotes)
	}
	for i := 0; i+1 < len(remotes.Content); i += 2 {
		name, node := remotes.Content[i].Value, remotes.Content[i+1]
		var e entry
		switch {
		case isEmpty(node):
		case node.Kind != yaml.MappingNode:
			return notMappingError(dir, node)
		default:
			if err := yamltext.Decode(node, &e); err != nil {
				return invalidConfigError(dir, err.Error())
			}
		}
		r := e.remote()
		r.Global = global
		if r.Protocol == ProtocolIncus && !r.Unix() {
			r.Learned = readLearned(c.dirs, name, r.Addrs)
		}
		c.remotes[name] = r
	}
	if !global {
		c.remotes[Local] = localRemote(c.remotes[Local].Project)
	}
	return nil
}

// Names returns the names of the remotes, sorted.
func (c *Config) Names() []string { return slices.Sorted(maps.Keys(c.remotes)) }

// Remote returns the remote of that name.
func (c *Config) Remote(name string) (Remote, bool) {
	r, ok := c.remotes[name]
	return r, ok
}

// Default returns the name of the default remote.
func (c *Config) Default() string {
	if name := valueOf(&c.root, "default-remote"); !isEmpty(name) && name.Value != "" {
		return name.Value
	}
	return Local
}

// SetDefault sets the default remote.
func (c *Config) SetDefault(name string) { put(&c.root, "default-remote", scalar(name)) }

// Preferences returns the "defaults" section, such as list_format.
func (c *Config) Preferences() map[string]string {
	found := map[string]string{}
	section := valueOf(&c.root, "defaults")
	for i := 0; section != nil && i+1 < len(section.Content); i += 2 {
		if value := section.Content[i+1]; !isEmpty(value) && value.Value != "" {
			found[section.Content[i].Value] = value.Value
		}
	}
	return found
}

// SetPreference sets a value of the section "defaults"; "" removes it.
func (c *Config) SetPreference(key, value string) {
	section, node := mappingOf(&c.root, "defaults"), scalar(value)
	if value == "true" || value == "false" {
		node.Tag = "!!bool"
	}
	remove(section, key)
	if value != "" {
		put(section, key, node)
	}
}

// Aliases returns the command aliases and their expansions.
func (c *Config) Aliases() map[string]string {
	aliases := map[string]string{}
	node := valueOf(&c.root, "aliases")
	for i := 0; node != nil && i+1 < len(node.Content); i += 2 {
		aliases[node.Content[i].Value] = node.Content[i+1].Value
	}
	return aliases
}

// SetAlias adds an alias, or replaces it.
func (c *Config) SetAlias(name, target string) {
	put(mappingOf(&c.root, "aliases"), name, scalar(target))
}

// RemoveAlias removes an alias.
func (c *Config) RemoveAlias(name string) { remove(mappingOf(&c.root, "aliases"), name) }

// RenameAlias renames an alias.
func (c *Config) RenameAlias(name, to string) { rename(mappingOf(&c.root, "aliases"), name, to) }

// Put adds or replaces a remote. A global remote is copied into the user's file.
func (c *Config) Put(name string, r Remote) {
	r.Global = false
	r.write(mappingOf(mappingOf(&c.root, "remotes"), name))
	c.remotes[name] = r
}

// SetProject sets the current project of a remote.
func (c *Config) SetProject(name, project string) {
	r := c.remotes[name]
	r.Project = project
	c.Put(name, r)
}

// Remove removes one of the user's remotes.
func (c *Config) Remove(name string) {
	remove(mappingOf(&c.root, "remotes"), name)
	delete(c.remotes, name)
}

// Rename renames one of the user's remotes.
func (c *Config) Rename(name, to string) {
	rename(mappingOf(&c.root, "remotes"), name, to)
	c.Put(to, c.remotes[name])
	delete(c.remotes, name)
	if c.Default() == name {
		c.SetDefault(to)
	}
}

// Update reloads the configuration, applies change and writes the result, under a lock that excludes other processes.
// If change fails, nothing is written.
func Update(d Dirs, change func(*Config) error) (*Config, error) {
	var c *Config
	err := withLock(d, func() (err error) {
		if c, err = Read(d); err != nil {
			return err
		}
		if err := change(c); err != nil {
			return err
		}
		path := filepath.Join(d.User, configFile)
		data, err := yamltext.Marshal(&c.root)
		if err != nil {
			return fmt.Errorf("write %s: %w", path, err)
		}
		return replaceFile(path, data, modeOf(path, configMode))
	})
	return c, err
}

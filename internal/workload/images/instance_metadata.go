package images

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"strings"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/shared/yamltext"
)

// TemplatesDir is where the templates of an instance lie, in its directory.
const TemplatesDir = templates

// ReadOwn returns what metadata.yaml in the directory of an instance says. It is the zero value if there is none, since
// the instance was created without an image.
func ReadOwn(folder *os.Root) (api.ImageMetadata, error) {
	var m api.ImageMetadata
	file, err := folder.Open(metadataFile)
	if err != nil {
		return m, durable.IgnoreMissing(err)
	}
	defer file.Close()
	err = yamltext.Read(file, &m)
	return m, err
}

// WriteOwn replaces metadata.yaml in the directory of an instance.
func WriteOwn(folder *os.Root, m api.ImageMetadata) error {
	for target, t := range m.Templates {
		if t == nil {
			return api.Errorf(api.BadRequest, "The template for %q is empty", target)
		}
		if err := checkTemplate(t.Template); err != nil {
			return err
		}
	}
	text, err := yamltext.Marshal(m)
	if err != nil {
		return err
	}
	if _, err := yamltext.Parse(text); err != nil { // the instance could not start any more
		return api.Errorf(api.TooLarge, "The metadata is too large: %v", err).WithHint("remove properties or templates")
	}
	return durable.WriteFileIn(folder, metadataFile, text, 0o666)
}

// checkTemplate rejects what is not the name of a template.
func checkTemplate(name string) error {
	if name == "" || strings.HasPrefix(name, ".") || strings.ContainsAny(name, "/\x00") {
		return api.Errorf(api.BadRequest, "Invalid template filename").WithHint("specify a file name without a directory")
	}
	return nil
}

// ReadTemplate returns the text of a template in the directory of an instance.
func ReadTemplate(folder *os.Root, name string) ([]byte, error) {
	if err := checkTemplate(name); err != nil {
		return nil, err
	}
	file, err := folder.Open(path.Join(templates, name))
	if err != nil {
		return nil, noTemplate(name, err)
	}
	defer file.Close()
	return readSmall(file, name) // an optimized archive or another cluster may have brought a file of any size
}

func noTemplate(name string, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return api.Errorf(api.NotFound, "Template %q not found", name)
	}
	return err
}

// WriteTemplate writes a template in the directory of an instance.
func WriteTemplate(folder *os.Root, name string, text []byte) error {
	if err := checkTemplate(name); err != nil {
		return err
	}
	if len(text) > maxTemplate {
		return api.Errorf(api.TooLarge, "The template exceeds the limit of %d bytes", maxTemplate)
	}
	if err := folder.Mkdir(templates, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return durable.WriteFileIn(folder, path.Join(templates, name), text, 0o666)
}

// DeleteTemplate deletes a template from the directory of an instance.
func DeleteTemplate(folder *os.Root, name string) error {
	if err := checkTemplate(name); err != nil {
		return err
	}
	return noTemplate(name, folder.Remove(path.Join(templates, name)))
}

package image

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/internal/shared/yamltext"
)

// imageMetadata is the content of metadata.yaml.
type imageMetadata struct {
	Architecture string            `yaml:"architecture"`
	CreationDate int64             `yaml:"creation_date"` // Unix time
	Properties   map[string]string `yaml:"properties"`
}

func generateMetadataCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "generate-metadata <file>", Short: "Generate a metadata tarball for an existing root file system",
		Long: "Generate a metadata tarball for an existing root file system.\n\n" +
			"The command prompts for the image properties and writes a tarball with metadata.yaml. Import the\n" +
			"result with \"incus image import <file> <rootfs file>\".",
		Example: "  incus image generate-metadata incus.tar.gz",
		Args:    cli.ArgsRange(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			metadata, err := askImageMetadata(cmd.Context(), a, time.Now().UTC())
			if err != nil {
				return err
			}
			if cli.IsStream(args[0], a.RawStdout()) {
				return metadata.write(a.VerbatimStdout())
			}
			file, err := os.Create(args[0])
			if err != nil {
				return err
			}
			defer file.Close()
			if err := metadata.write(file); err != nil {
				return err
			}
			return file.Close()
		},
	}
}

// askImageMetadata prompts for the metadata with the same questions as Incus.
func askImageMetadata(ctx context.Context, a *cli.App, now time.Time) (*imageMetadata, error) {
	m := &imageMetadata{CreationDate: now.Unix(), Properties: map[string]string{}}
	p := a.Prompter()
	p.Out = a.Stderr // stdout may be the file
	for _, q := range []struct{ key, question, fallback string }{
		{"os", "Operating system name", ""},
		{"release", "Release name", ""},
		{"variant", "Variant name", "default"},
		{"architecture", "Architecture name", ""},
		{"description", "Description", ""},
	} {
		if q.key == "description" {
			q.fallback = fmt.Sprintf("%s %s (%s) (%s) (%s)", m.Properties["os"], m.Properties["release"], m.Properties["variant"],
				m.Properties["architecture"], now.Format("200601021504"))
		}
		if q.fallback != "" {
			q.question += fmt.Sprintf(" [default=%q]", q.fallback)
		}
		answer, err := p.Text(ctx, q.question+": ", q.fallback, func(text string) error { return m.validate(q.key, text) })
		if err != nil {
			return nil, err
		}
		m.Properties[q.key] = answer
	}
	return m, nil
}

// validate checks the answer for key. For the architecture it also records the kernel's name.
func (m *imageMetadata) validate(key, text string) error {
	if text == "" {
		return errors.New("A value is required")
	}
	if key != "architecture" {
		return nil
	}
	known := false
	m.Architecture, known = api.Architecture(text)
	if !known {
		return fmt.Errorf("Architecture isn't supported: %s", text)
	}
	return nil
}

// write writes a gzip-compressed tarball that contains metadata.yaml.
func (m *imageMetadata) write(out io.Writer) error {
	text, err := yamltext.Marshal(m)
	if err != nil {
		return err
	}
	compressed := gzip.NewWriter(out)
	packed := tar.NewWriter(compressed)
	created := time.Unix(m.CreationDate, 0)
	if err := packed.WriteHeader(&tar.Header{Name: "metadata.yaml", Size: int64(len(text)), Mode: 0o644, ModTime: created}); err != nil {
		return err
	}
	if _, err := packed.Write(text); err != nil {
		return err
	}
	if err := packed.Close(); err != nil {
		return err
	}
	return compressed.Close()
}

package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"

	"incusd/api"
	"incusd/cmd/incus/internal/document"
	"incusd/cmd/incus/internal/table"
)

// EditObject lets the user edit object as YAML and passes the result to update. If stdin is not a terminal, the YAML is
// read from it. Otherwise an editor opens with help as a header, and reopens if parsing or update fails.
func EditObject[T any](ctx context.Context, a *App, object T, help string, update func(T) error) error {
	if !a.StdinIsTerminal {
		data, err := io.ReadAll(a.Stdin)
		if err != nil {
			return fmt.Errorf("read stdin: %w", err)
		}
		changed, err := parseEdited[T](a, data)
		if err != nil {
			return err
		}
		return update(changed)
	}
	var text bytes.Buffer
	text.WriteString(help + "\n")
	if err := table.WriteYAML(&text, object); err != nil {
		return err
	}
	p := a.Prompter()
	content := text.Bytes()
	for {
		var err error
		if content, err = a.RunEditor(ctx, content); err != nil {
			return err
		}
		changed, err := parseEdited[T](a, content)
		if err == nil {
			err = update(changed)
		}
		if err == nil || ctx.Err() != nil {
			return err
		}
		a.PrintError(err)
		if _, err := p.Line(ctx, "Press enter to open the editor again or ctrl+c to abort change"); err != nil {
			return err
		}
	}
}

// parseEdited parses an edited object. It rejects an empty document, which a failed command in a pipeline produces and
// which would erase the object's values.
func parseEdited[T any](a *App, data []byte) (T, error) {
	object, doc, err := document.Read[T](data)
	if err == nil && doc.Empty() {
		err = api.Errorf(api.BadRequest, "The text is empty; nothing was changed").
			WithHint("give the whole object, as the show command prints it; to remove a key, omit it there or use the unset command")
	}
	return object, err
}

// runEditor opens text in the user's editor and returns the saved content.
func runEditor(ctx context.Context, getenv func(string) string, text []byte) ([]byte, error) {
	editor, err := findEditor(getenv)
	if err != nil {
		return nil, err
	}
	file, err := os.CreateTemp("", "incus_editor_*.yaml")
	if err != nil {
		return nil, err
	}
	defer os.Remove(file.Name())
	_, err = file.Write(text)
	if err := errors.Join(err, file.Close()); err != nil {
		return nil, err
	}
	// The editor command may include arguments, so run it through a shell.
	cmd := exec.CommandContext(ctx, "sh", "-c", editor+` "$1"`, "sh", file.Name())
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("editor %s: %w", editor, err)
	}
	return os.ReadFile(file.Name())
}

func findEditor(getenv func(string) string) (string, error) {
	for _, name := range []string{"VISUAL", "EDITOR"} {
		if editor := getenv(name); editor != "" {
			return editor, nil
		}
	}
	for _, editor := range []string{"editor", "vi", "nano"} {
		if _, err := exec.LookPath(editor); err == nil {
			return editor, nil
		}
	}
	return "", errors.New("No text editor found, please set the EDITOR environment variable")
}

// ReadObject reads a YAML object from stdin. It returns the zero value if stdin is a terminal.
func ReadObject[T any](a *App) (T, error) {
	var object T
	if a.StdinIsTerminal {
		return object, nil
	}
	data, err := io.ReadAll(a.Stdin)
	if err != nil {
		return object, fmt.Errorf("read stdin: %w", err)
	}
	return document.Decode[T](data)
}

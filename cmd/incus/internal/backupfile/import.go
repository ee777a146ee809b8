package backupfile

import (
	"context"
	"io"
	"os"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// Import lets upload send the archive in a file or stdin, and waits for its operation.
func Import(ctx context.Context, a *cli.App, c *client.Client, path, title string, upload func(io.Reader) (*api.Operation, error)) error {
	archive, size := a.Stdin, int64(0)
	if path == cli.StdStream {
		if err := a.RequirePipedStdin("backup"); err != nil {
			return err
		}
	} else {
		file, err := os.Open(path)
		if err != nil {
			return err
		}
		defer file.Close()
		info, err := file.Stat()
		if err != nil {
			return err
		}
		if info.IsDir() {
			return api.Errorf(api.BadRequest, "%s is a directory", path).WithHint("name the file that an export has written")
		}
		archive, size = file, info.Size()
	}
	progress := a.NewTransfer(title, size)
	op, err := upload(io.TeeReader(archive, progress))
	progress.Clear()
	if err == nil {
		_, err = a.Wait(ctx, c, op, title)
	}
	return err
}

package backup

import (
	"context"
	"errors"
	"io/fs"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/kit"
	"incusd/internal/shared/recoverykit"
)

func kitCommand(r *repoResource) *cobra.Command {
	cmd := r.Command(r.Usage("kit")+" [<file>]", "Get the recovery kit of a backup repository", 1, 2,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			text, err := c.RecoveryKit(ctx, name)
			if err != nil {
				return err
			}
			path := cli.Arg(args, 0)
			if path == "" || path == cli.StdStream || cli.IsStream(path, r.App.RawStdout()) {
				_, err := r.App.RawStdout().Write(text)
				return err
			}
			connection, err := recoverykit.Parse(text)
			if err != nil {
				return err
			}
			err = kit.Create(path, name, connection)
			if errors.Is(err, fs.ErrExist) {
				return api.Errorf(api.Conflict, "%s exists, and may be the only kit of another repository", path).
					WithHint("choose another file")
			}
			return r.App.ReportSuccess(err, "Recovery kit of %s written to %s", name, path)
		})
	cmd.Long = cmd.Short + ".\n\nThe kit has the repository's secrets. It is written to a new file that only you can read, or to stdout."
	cmd.Example = r.Example("kit", "kit.txt")
	return cmd
}

func confirmCommand(r *repoResource) *cobra.Command {
	var kitFile string
	cmd := r.Command(r.Usage("confirm"), "Check the recovery kit that is stored outside the cluster", 1, 1,
		func(ctx context.Context, c *client.Client, name string, _ []string) error {
			if kitFile == "" {
				return api.Errorf(api.BadRequest, "The confirmation needs the recovery kit that you have stored").
					WithHint("add --kit FILE; to get the kit again: incus backup repo kit %s kit.txt", name)
			}
			stored, err := kit.Read(r.App, kitFile)
			if err != nil {
				return err
			}
			text, err := recoverykit.Format(name, stored) // the file may be in UTF-16
			if err != nil {
				return err
			}
			return r.App.ReportSuccess(c.ConfirmRecoveryKit(ctx, name, text), "Recovery kit of %s confirmed", name)
		})
	cmd.Long = cmd.Short + ".\n\nA warning stays until then, and returns when the URL or the credentials change."
	cmd.Example = r.Example("confirm", "--kit kit.txt")
	cmd.Flags().StringVar(&kitFile, "kit", "", "Check the recovery kit in `FILE`; - means stdin")
	return cmd
}

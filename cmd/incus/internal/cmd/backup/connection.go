package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/kit"
	"incusd/internal/shared/recoverykit"
)

// These are details of the server's errors about opening a repository.
const (
	errNoRepository  api.Detail = "no_repository"
	errWrongPassword api.Detail = "wrong_repository_password"
	errNotOpened     api.Detail = "repository_not_opened"
)

func addCommand(r *repoResource) *cobra.Command {
	var envFile, kitFile, description string
	cmd := r.Command(r.Usage("add")+" [<URL>] [<key>=<value>...]", "Add a backup repository", 1, -1,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			given, err := kit.ReadEnv(r.App, envFile)
			if err != nil {
				return err
			}
			if len(args) > 0 && !setting.MatchString(args[0]) {
				given.URL, args = args[0], args[1:]
			}
			if slices.ContainsFunc(args, func(arg string) bool { return !setting.MatchString(arg) }) { // it may be a URL with a password
				return api.Errorf(api.BadRequest, "Only KEY=VALUE may follow the URL").WithHint("see incus backup repo add --help")
			}
			post := api.BackupRepositoriesPost{Name: name, Connection: given}
			post.Description = description
			if post.Config, err = cli.ParseKeyValues(args); err != nil {
				return err
			}
			return addRepository(ctx, r.App, c, post, kitFile)
		})
	cmd.Long = "Add a backup repository.\n\n" +
		"The URL is an absolute path that all members share, or begins with s3:, rest: or sftp:. An empty location\n" +
		"is initialized, with a generated password unless the env file has RESTIC_PASSWORD.\n\n" +
		"The first repository becomes the default; see incus backup repo default --help.\n\n" +
		"The recovery kit has the URL, the password and the credentials. It is written first, to stdout or to the\n" +
		"file of --kit. If that file exists, its repository must exist too, and the URL may be omitted."
	cmd.Example = r.Example("add", "s3:https://s3.example.org/bucket --env-file keys.env --kit kit.txt") + "\n" +
		r.Example("add", "/mnt/backups limits.upload=10MB --kit kit.txt") + "\n" + r.Example("add", "--kit kit.txt")
	cmd.ValidArgsFunction = cobra.NoFileCompletions
	addEnvFileFlag(cmd, &envFile)
	cmd.Flags().StringVar(&kitFile, "kit", "", "Write the recovery kit to `FILE`, or use the one in it")
	r.AddDescriptionFlag(cmd, &description)
	return cmd
}

// setting matches KEY=VALUE, and no URL.
var setting = regexp.MustCompile(`^[^:/=]+=`)

func addEnvFileFlag(cmd *cobra.Command, path *string) {
	cmd.Flags().StringVar(path, "env-file", "", "Read restic's variables, such as AWS_ACCESS_KEY_ID, from `FILE`; - means stdin")
}

// addRepository stores the kit before it sends the request, because the server may initialize the repository and then fail.
func addRepository(ctx context.Context, a *cli.App, c *client.Client, post api.BackupRepositoriesPost, kitFile string) error {
	existing, err := c.BackupRepositories(ctx)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(existing, func(r api.BackupRepository) bool { return r.Name == post.Name }) {
		return api.Errorf(api.Conflict, "The backup repository %q already exists", post.Name).
			WithHint("to change its URL or credentials: incus backup repo connect %s", post.Name)
	}
	if post.Connection.URL != "" && cli.IsStream(kitFile, a.RawStdout()) {
		kitFile = ""
	}
	_, err = os.Stat(kitFile)
	isNew := kitFile != cli.StdStream && errors.Is(err, fs.ErrNotExist)
	if isNew {
		post.Connection, err = writeNewKit(a, kitFile, post.Name, post.Connection)
	} else {
		post.Connection, err = reuseKit(a, kitFile, post.Name, post.Connection)
	}
	if err != nil {
		return err
	}
	post.MustExist = !isNew // a new repository in the place of an unmounted disk would hide the backups
	if err := c.AddBackupRepository(ctx, post); err != nil {
		return explainFailedAdd(a, err, kitFile, isNew)
	}
	report := a.Infof
	if kitFile == "" {
		report = a.Noticef // stdout has the kit
	}
	report("Backup repository %s added.", post.Name)
	if r, _, err := c.BackupRepository(ctx, post.Name); err == nil && r.Default {
		report("%s", defaultNotice)
	}
	report("Store the recovery kit outside the cluster, and then run: "+
		"incus backup repo confirm %s --kit FILE", post.Name)
	return nil
}

// writeNewKit gives a connection a password if it has none, and writes its kit to a file, or to stdout if path is empty.
func writeNewKit(a *cli.App, path, name string, c api.BackupConnection) (api.BackupConnection, error) {
	if c.URL == "" {
		return c, api.Errorf(api.BadRequest, "The repository needs a URL, or a recovery kit that exists").
			WithHint("see incus backup repo add --help")
	}
	c.Password = cmp.Or(c.Password, rand.Text())
	if path != "" {
		return c, kit.Create(path, name, c)
	}
	text, err := recoverykit.Format(name, c)
	if err == nil {
		_, err = a.RawStdout().Write(text)
	}
	return c, cmp.Or(err, cli.Sync(a.RawStdout()))
}

// reuseKit returns the connection in an existing kit. Credentials in given replace the kit's.
func reuseKit(a *cli.App, path, name string, given api.BackupConnection) (api.BackupConnection, error) {
	stored, err := kit.Read(a, path)
	if err != nil {
		return stored, err
	}
	c := overlay(stored, given)
	switch {
	case location(c.URL) != location(stored.URL), c.Password != stored.Password:
		return c, api.Errorf(api.Conflict, "%s is the recovery kit of a repository with another URL or password", path).
			WithHint("choose another file; delete this one only if its repository has no backups")
	case c.URL == stored.URL && maps.Equal(c.Environment, stored.Environment), path == cli.StdStream:
		return c, nil
	}
	return c, kit.Replace(path, name, c)
}

// overlay returns stored with the parts that given has. Credentials are not carried over to another location.
func overlay(stored, given api.BackupConnection) api.BackupConnection {
	given.URL, given.Password = cmp.Or(given.URL, stored.URL), cmp.Or(given.Password, stored.Password)
	if len(given.Environment) == 0 && location(given.URL) == location(stored.URL) {
		given.Environment = stored.Environment
	}
	return given
}

var userInfo = regexp.MustCompile(`^(rest:https?://)[^/]*@`)

// location returns a URL without its credentials, for comparisons.
func location(url string) string { return strings.TrimRight(userInfo.ReplaceAllString(url, "$1"), "/") }

// explainFailedAdd says what to do with the kit. It deletes a new kit if the server certainly has not used its password.
func explainFailedAdd(a *cli.App, err error, kitFile string, isNew bool) error {
	refusals := []error{
		api.BadRequest, api.NameInvalid, api.ConfigInvalid, api.NotAuthorized, api.UpgradeUnfinished, errWrongPassword, errNotOpened,
	}
	isRefused := slices.ContainsFunc(refusals, func(refusal error) bool { return errors.Is(err, refusal) })
	switch {
	case !isNew && errors.Is(err, errNoRepository):
		return api.AsError(err).WithHint("check the kit's URL, and that a local repository's disk is mounted; " +
			"to create a new repository, give its URL, and a new file with --kit")
	case !isNew:
	case isRefused && kitFile == "":
		a.Warnf("no repository was created; discard the kit that was printed")
	case isRefused:
		os.Remove(kitFile)
	case kitFile == "":
		a.Warnf("the repository may have been initialized; save the kit that was printed, and repeat the command with --kit FILE")
	default:
		a.Warnf("the repository may have been initialized, so %s is kept; the same command uses it again", kitFile)
	}
	return err
}

func connectCommand(r *repoResource) *cobra.Command {
	var envFile, kitFile string
	cmd := r.Command(r.Usage("connect")+" [<URL>]", "Change the URL or the credentials of a backup repository", 1, 2,
		func(ctx context.Context, c *client.Client, name string, args []string) error {
			if len(args) == 0 && envFile == "" && kitFile == "" {
				return api.Errorf(api.BadRequest, "Nothing to change").WithHint("give a URL, --env-file or --kit")
			}
			given, err := kit.ReadEnv(r.App, envFile)
			if err != nil {
				return err
			}
			given.URL = cmp.Or(cli.Arg(args, 0), given.URL)
			if kitFile != "" {
				return connectWithKit(ctx, r.App, c, name, given, kitFile)
			}
			return r.App.ReportSuccess(c.ConnectBackupRepository(ctx, name, given),
				"Backup repository %s connected. Replace its stored recovery kit: incus backup repo kit %[1]s FILE", name)
		})
	cmd.Long = cmd.Short + ".\n\n" +
		"Every member must find the same repository there. Credentials are kept unless the URL changes. To change\n" +
		"the password, first add the new one with \"restic key add\".\n\n" +
		"With --kit, the kit supplies what the URL and the env file do not, and is rewritten afterwards."
	cmd.Example = r.Example("connect", "--env-file new-keys.env --kit kit.txt") + "\n" + r.Example("connect", "/mnt/backups2 --kit kit.txt")
	addEnvFileFlag(cmd, &envFile)
	cmd.Flags().StringVar(&kitFile, "kit", "", "Use and update the recovery kit in `FILE`")
	return cmd
}

// connectWithKit rewrites the kit only when the server has proved that the new connection opens the repository.
func connectWithKit(ctx context.Context, a *cli.App, c *client.Client, name string, given api.BackupConnection, path string) error {
	stored, err := kit.Read(a, path)
	if err != nil {
		return err
	}
	r, _, err := c.BackupRepository(ctx, name)
	if err != nil {
		return err
	}
	next := overlay(stored, given)
	if was := location(stored.URL); was != location(r.URL) && was != location(next.URL) {
		return api.Errorf(api.Conflict, "%s has neither the current URL of %q nor the new one", path, name).
			WithHint("if it is the kit of this repository, correct RESTIC_REPOSITORY in it")
	}
	if err := c.ConnectBackupRepository(ctx, name, next); err != nil {
		return err
	}
	if path != cli.StdStream {
		if err := kit.Replace(path, name, next); err != nil {
			return fmt.Errorf("The repository is connected, but its kit is not updated: %w", err)
		}
	}
	a.Infof("Backup repository %s connected. Store the kit outside the cluster, and then run: incus backup repo confirm %[1]s --kit FILE", name)
	return nil
}

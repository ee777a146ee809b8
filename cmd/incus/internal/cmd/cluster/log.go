package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/jsonfield"
	"incusd/cmd/incus/internal/listing"
	"incusd/cmd/incus/internal/table"
)

// reconnectTimeout is how long --follow keeps retrying an unresponsive daemon.
const reconnectTimeout = time.Minute

// longRequest is the duration from which on a line says how long its request has taken.
const longRequest = time.Minute

// logFormats are the formats of the audit log.
var logFormats = []string{"text", table.JSON, table.YAML}

// logFlags are the flags of "cluster log".
type logFlags struct {
	format, since string
	last          int
	follow        bool
}

func logCommand(a *cli.App) *cobra.Command {
	var flags logFlags
	cmd := &cobra.Command{
		Use:   "log [<remote>:] [<filter>...]",
		Short: "Show the audit log",
		Long: "Show the audit log, oldest entry first. Every member can serve the log, even without quorum.\n\n" +
			"A filter is a substring of the object name, or key=value with a key such as user, address, member,\n" +
			"action, object, project, keys or result. A value is a comma-separated list of regular expressions.\n" +
			"A substring also finds the entries from before a rename.\n\n" +
			"JSON output is a single array, or one object per line with --follow.",
		Example: "  incus cluster log --since 2h result=failure\n  incus cluster log web1 action=stop,delete\n  incus cluster log -f -n 0 --format json",
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("project") {
				args = append(args, "project="+a.Project)
			}
			return showLog(cmd.Context(), a, flags, args)
		},
	}
	cmd.Flags().BoolVarP(&flags.follow, "follow", "f", false, "Stream new entries until interrupted")
	cmd.Flags().StringVar(&flags.format, "format", logFormats[0], "Output `FORMAT` ("+strings.Join(logFormats, "|")+")")
	cmd.Flags().StringVar(&flags.since, "since", "", "Show only entries since `TIME`: 30m, 2h, 7d, 2026-12-24 or \"2026-12-24 18:00\"")
	cmd.Flags().IntVarP(&flags.last, "lines", "n", -1, "Show only the last `NUMBER` entries; -1 means all")
	cli.MustCompleteFlag(cmd, "format", cobra.FixedCompletions(logFormats, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

func showLog(ctx context.Context, a *cli.App, flags logFlags, args []string) error {
	if !slices.Contains(logFormats, flags.format) {
		return fmt.Errorf("Invalid format %q: use one of %s", flags.format, strings.Join(logFormats, ", "))
	}
	since, err := parseSince(flags.since, time.Now().In(a.Location))
	if err != nil {
		return err
	}
	c, filters, err := a.ConnectFiltered(args)
	if err != nil {
		return err
	}
	expression, words, err := logFilter(filters, flags.follow)
	if err != nil {
		return err
	}
	c = c.WithFilter(expression)
	log, err := c.AuditLog(ctx, 0, false)
	if err != nil {
		return err
	}
	entries := slices.DeleteFunc(entriesAbout(log.Entries, words), func(e api.AuditEntry) bool { return e.Time.Before(since) })
	slices.SortStableFunc(entries, func(a, b api.AuditEntry) int { return a.Began().Compare(b.Began()) })
	if flags.last >= 0 {
		entries = entries[max(len(entries)-flags.last, 0):]
	}
	if err := printLog(a, flags, entries); err != nil || !flags.follow {
		return err
	}
	return followLog(ctx, a, c, flags, words, log.Last)
}

// followLog streams the entries that follow sequence number after. It misses none across a daemon restart.
func followLog(ctx context.Context, a *cli.App, c *client.Client, flags logFlags, words []string, after uint64) error {
	for answered := time.Now(); ; {
		log, err := c.AuditLog(ctx, after, true)
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			after, answered = log.Last, time.Now()
			if err := printLog(a, flags, entriesAbout(log.Entries, words)); err != nil {
				return err
			}
		case errors.Is(err, api.NotAuthorized), time.Since(answered) > reconnectTimeout:
			return err
		default:
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
		}
	}
}

// parseSince parses a date, or a duration before now. "" yields the zero time.
func parseSince(text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if ago, err := time.ParseDuration(text); err == nil {
		return now.Add(-ago.Abs()), nil
	}
	if days, err := strconv.ParseUint(strings.TrimSuffix(text, "d"), 10, 16); err == nil && strings.HasSuffix(text, "d") {
		return now.AddDate(0, 0, -int(days)), nil
	}
	for _, layout := range []string{time.RFC3339, time.DateTime, "2006-01-02 15:04", time.DateOnly} {
		if at, err := time.ParseInLocation(layout, strings.ReplaceAll(text, "/", "-"), now.Location()); err == nil {
			return at, nil
		}
	}
	return time.Time{}, api.Errorf(api.BadRequest, "Invalid time %q for --since", text).WithHint(`write it as 30m, 2h, 7d, 2026-12-24 or "2026-12-24 18:00"`)
}

// logFilter converts the command line's key=value filters to an API filter expression, and returns the other filters as words.
func logFilter(args []string, follow bool) (expression string, words []string, err error) {
	fields := jsonfield.Names(reflect.TypeFor[api.AuditEntry]())
	var pairs []string
	for _, arg := range listing.SplitFilters(args) {
		switch key, _, isPair := strings.Cut(arg, "="); {
		case follow && slices.Contains(table.Kinds(), arg):
			return "", nil, api.Errorf(api.BadRequest, "Here -f means --follow, and takes no format").WithHint("use --format, with one of %s", strings.Join(logFormats, ", "))
		case !isPair:
			words = append(words, strings.ToLower(arg))
		case !slices.Contains(fields, key):
			return "", nil, api.Errorf(api.BadRequest, "Audit log entries have no key %q", key).WithHint("valid keys: %s", strings.Join(fields, ", "))
		default:
			pairs = append(pairs, arg)
		}
	}
	return listing.ParseFilter[api.AuditEntry](pairs).Expression, words, nil
}

// entriesAbout keeps the entries whose object has one of the lower-case words in its name: at the time, in the end, or as the result
// of the request. Without words it keeps all.
func entriesAbout(entries []api.AuditEntry, words []string) []api.AuditEntry {
	if len(words) == 0 {
		return entries
	}
	return slices.DeleteFunc(entries, func(e api.AuditEntry) bool {
		names := []string{e.Object, e.LatestObject}
		if e.Action == "rename" || e.Action == "move" || e.Action == "recover" {
			names = append(names, path.Dir(e.Object)+"/"+e.Detail)
		}
		text := strings.ToLower(strings.Join(names, "\n"))
		return !slices.ContainsFunc(words, func(word string) bool { return strings.Contains(text, word) })
	})
}

func printLog(a *cli.App, flags logFlags, entries []api.AuditEntry) (err error) {
	if flags.format != logFormats[0] && !flags.follow {
		return table.Write(a.Stdout, table.Format{Kind: flags.format}, nil, nil, entries)
	}
	for _, e := range entries {
		switch flags.format {
		case table.JSON:
			err = json.NewEncoder(a.Stdout).Encode(e)
		case table.YAML:
			err = table.WriteYAML(a.Stdout, []api.AuditEntry{e})
		default:
			_, err = fmt.Fprintln(a.Stdout, formatLogEntry(a, e))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// formatLogEntry formats an entry as one line of text.
func formatLogEntry(a *cli.App, e api.AuditEntry) string {
	requestor := quoteIfNeeded(cmp.Or(e.User, e.Fingerprint[:min(12, len(e.Fingerprint))], unknown)) + "@" + quoteIfNeeded(cmp.Or(e.Address, e.Member))
	line := fmt.Sprintf("%s  %-7s  %s  %s %s", e.Began().In(a.Location).Format("2006/01/02 15:04:05 MST"), e.Result, requestor, e.Action, quoteIfNeeded(e.Object))
	add := func(label, value string) {
		if value != "" {
			line += " " + label + quoteIfNeeded(value)
		}
	}
	add("", e.Detail)
	if e.Project != api.DefaultProject {
		add("project=", e.Project)
	}
	add("target=", e.Target)
	add("keys=", strings.Join(e.Keys, ","))
	if e.MoreKeys > 0 {
		add("more_keys=", strconv.Itoa(e.MoreKeys))
	}
	for _, key := range e.Keys {
		add("former."+quoteIfNeeded(key)+"=", e.Former[key])
	}
	if took := e.Time.Sub(e.Began()); took >= longRequest {
		add("took=", took.Round(time.Second).String())
	}
	add("reason=", e.Reason)
	return line
}

// quoteIfNeeded quotes untrusted text that could be read as several fields or could control the terminal.
func quoteIfNeeded(text string) string {
	if strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) || strings.ContainsRune(` "=`, r) }) {
		return strconv.Quote(text)
	}
	return text
}

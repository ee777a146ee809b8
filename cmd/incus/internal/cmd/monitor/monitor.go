// Package monitor implements "incus monitor".
package monitor

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/table"
)

// logLevels are the log levels, from most to least verbose.
var logLevels = []string{"debug", "info", "warning", "error"}

// NewCommand returns "incus monitor".
func NewCommand(a *cli.App) *cobra.Command {
	var types []string
	var pretty, allProjects bool
	var format, level string
	cmd := &cobra.Command{
		Use:   "monitor [<remote>:]",
		Short: "Stream server events",
		Long: "Stream server events until interrupted.\n\n" +
			"Events cover operations, lifecycle changes and, for administrators, the server log.",
		Example: "  incus monitor --type=lifecycle\n  incus monitor --pretty --type=logging --loglevel=warning",
		Args:    cli.ArgsRange(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if pretty {
				format = "pretty"
			}
			show, err := eventPrinter(a, format, level)
			if err != nil {
				return err
			}
			c, err := a.ConnectOnly(args)
			if err != nil {
				return err
			}
			listen := c.Events
			if allProjects {
				listen = c.AllEvents
			}
			events, err := listen(cmd.Context(), types...)
			if err != nil {
				return err
			}
			defer events.Close()
			for {
				e, err := events.Next(cmd.Context())
				if cmd.Context().Err() != nil {
					return cli.ExitError{Code: 130} // 128+SIGINT; Ctrl-C is the normal way to exit
				}
				if err != nil {
					return err
				}
				if err := show(e); err != nil {
					return err
				}
			}
		},
	}
	flags := cmd.Flags()
	flags.StringArrayVarP(&types, "type", "t", nil, "Show only events of `TYPE`: lifecycle, logging or operation (repeatable)")
	flags.BoolVar(&pretty, "pretty", false, "Print one line per event; short for --format=pretty")
	flags.StringVarP(&format, "format", "f", "yaml", "Output `FORMAT`: json, pretty or yaml")
	flags.StringVar(&level, "loglevel", "", "Minimum `LEVEL` of log events: debug, info, warning or error")
	flags.BoolVar(&allProjects, "all-projects", false, "Show events from all projects")
	return cmd
}

// eventPrinter returns the function that prints one event.
func eventPrinter(a *cli.App, format, level string) (func(api.Event) error, error) {
	if format != "pretty" && level != "" {
		return nil, errors.New("Log level filtering can only be used with pretty formatting")
	}
	switch format {
	case "json":
		return func(e api.Event) error {
			data, err := json.Marshal(e)
			fmt.Fprintf(a.Stdout, "%s\n\n", data)
			return err
		}, nil
	case "yaml":
		return func(e api.Event) error {
			var object any // decoded, so that the metadata is printed as a mapping
			data, err := json.Marshal(e)
			if err == nil {
				err = json.Unmarshal(data, &object)
			}
			if err == nil {
				err = table.WriteYAML(a.Stdout, object)
			}
			fmt.Fprint(a.Stdout, "\n\n")
			return err
		}, nil
	case "pretty":
		minLevel := slices.Index(logLevels, level)
		if minLevel < 0 && level != "" {
			return nil, fmt.Errorf("not a valid log level: %q; use one of %s", level, strings.Join(logLevels, ", "))
		}
		return func(e api.Event) error { return printPretty(a, e, minLevel) }, nil
	}
	return nil, fmt.Errorf("Invalid format: %s", format)
}

// printPretty prints an event as a log line, unless its level is below minLevel.
func printPretty(a *cli.App, e api.Event, minLevel int) error {
	line, err := toLogEntry(e)
	if err != nil || slices.Index(logLevels, line.Level) < minLevel {
		return err
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%-7s [%s] ", strings.ToUpper(line.Level), e.Timestamp.In(a.Location).Format("2006-01-02T15:04:05Z07:00"))
	if e.Location != "" && e.Location != "none" {
		fmt.Fprintf(&b, "[%s] ", e.Location)
	}
	b.WriteString(line.Message)
	for _, key := range slices.Sorted(maps.Keys(line.Context)) {
		fmt.Fprintf(&b, " %s=%q", key, line.Context[key])
	}
	fmt.Fprintln(a.Stdout, b.String())
	return nil
}

// toLogEntry converts an event of any type to a log entry.
func toLogEntry(e api.Event) (api.EventLogInfo, error) {
	line := api.EventLogInfo{Level: "info"}
	switch e.Type {
	case api.EventOperation:
		var op api.Operation
		err := json.Unmarshal(e.Metadata, &op)
		line.Message = fmt.Sprintf("ID: %s, Class: %s, Description: %s", op.ID, op.Class, op.Description)
		line.Context = map[string]string{"Status": op.Status, "Err": op.Err, "Location": op.Location}
		return line, err
	case api.EventLifecycle:
		var info api.EventLifecycleInfo
		err := json.Unmarshal(e.Metadata, &info)
		line.Message = "Action: " + info.Action + ", Source: " + info.Source
		line.Context = make(map[string]string)
		for key, value := range info.Context {
			line.Context[key] = fmt.Sprint(value)
		}
		if info.Requestor != nil {
			line.Message += ", Requestor: " + info.Requestor.Protocol + "/" + info.Requestor.Username + " (" + info.Requestor.Address + ")"
		}
		return line, err
	}
	return line, json.Unmarshal(e.Metadata, &line)
}

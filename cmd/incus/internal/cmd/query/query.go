// Package query implements "incus query".
package query

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// NewCommand returns "incus query".
func NewCommand(a *cli.App) *cobra.Command {
	var q query
	cmd := &cobra.Command{
		Use:   "query [<remote>:]<path>",
		Short: "Send a raw request to the REST API",
		Example: "  incus query /1.0/cluster/members?recursion=1\n" +
			"  incus query -X PATCH -d '{\"config\": {\"user.site\": \"Berlin\"}}' /1.0",
		Args: cli.ArgsRange(1, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			remote, path := a.DefaultRemote(), args[0]
			if !strings.HasPrefix(path, "/") {
				var err error
				if remote, path, err = a.ParseRemote(path); err != nil {
					return err
				}
			}
			if !strings.HasPrefix(path, "/") {
				return api.Errorf(api.BadRequest, "Query path must start with /").WithHint("for example: incus query /1.0")
			}
			c, err := a.ConnectRemote(remote)
			if err != nil {
				return err
			}
			return q.run(cmd.Context(), a, c, path)
		},
	}
	flags := cmd.Flags()
	flags.StringVarP(&q.method, "request", "X", http.MethodGet, "HTTP `METHOD`")
	flags.StringVarP(&q.data, "data", "d", "", "Send `JSON` as the request body; - reads it from stdin")
	flags.StringVar(&q.dataFile, "data-file", "", "Send `FILE` as the request body; - is stdin")
	flags.BoolVar(&q.wait, "wait", false, "Wait for the operation to finish")
	flags.BoolVar(&q.raw, "raw", false, "Print the full response instead of its metadata")
	cmd.MarkFlagsMutuallyExclusive("data", "data-file")
	return cmd
}

// query holds the flags of "incus query".
type query struct {
	method, data, dataFile string
	wait, raw              bool
}

func (q *query) run(ctx context.Context, a *cli.App, c *client.Client, path string) error {
	body, err := q.body(a)
	if err != nil {
		return err
	}
	list := listPrinter{out: a.Stdout}
	reply, err := q.send(ctx, c, path, body, &list)
	if err != nil {
		return err
	}
	if q.wait && reply.Type == api.AsyncResponse {
		if err := waitForOperation(ctx, a, c, reply); err != nil {
			return err
		}
	}
	switch {
	case list.started:
		return list.end()
	case reply.Text != nil:
		_, err := a.Stdout.Write(reply.Text)
		return err
	case q.raw:
		return printRaw(a.Stdout, reply.Response)
	case len(reply.Metadata) == 0, string(reply.Metadata) == "{}", string(reply.Metadata) == "null":
		return nil
	default:
		return printSorted(a.Stdout, reply.Metadata)
	}
}

// send sends the request. A list is printed as it streams in, unless --raw needs the whole response.
func (q *query) send(ctx context.Context, c *client.Client, path string, body any, list *listPrinter) (*client.Reply, error) {
	method := strings.ToUpper(q.method)
	if q.raw {
		return c.Query(ctx, method, path, body, "")
	}
	return c.QueryEach(ctx, method, path, body, "", list.add)
}

// body returns the validated JSON request body, or nil.
func (q *query) body(a *cli.App) (any, error) {
	data, err := []byte(q.data), error(nil)
	switch {
	case q.data == cli.StdStream:
		data, err = a.ReadFileLimit(cli.StdStream, api.MaxBody)
	case q.dataFile != "":
		data, err = a.ReadFileLimit(q.dataFile, api.MaxBody)
	}
	if errors.Is(err, api.TooLarge) {
		return nil, api.AsError(err).WithHint("this is the maximum size of a request body")
	}
	if err != nil {
		return nil, fmt.Errorf("read request body: %w", err)
	}
	if len(data) == 0 {
		return nil, nil
	}
	if !json.Valid(data) {
		return nil, api.Errorf(api.BadRequest, "The request body is not valid JSON")
	}
	return json.RawMessage(data), nil
}

// waitForOperation waits for the operation in reply and replaces reply with its final state.
func waitForOperation(ctx context.Context, a *cli.App, c *client.Client, reply *client.Reply) error {
	op, err := reply.Operation()
	if err != nil {
		return err
	}
	if op, err = a.WaitBounded(ctx, c, op, op.Description); err != nil {
		return err
	}
	metadata, err := json.Marshal(op)
	if err != nil {
		return err
	}
	reply.Response = api.Response{
		Type: api.SyncResponse, Status: api.Success.String(), StatusCode: int(api.Success), Metadata: metadata,
	}
	return nil
}

// A listPrinter prints a list incrementally, with the same output as printSorted.
type listPrinter struct {
	out     io.Writer
	started bool
}

func (l *listPrinter) add(object json.RawMessage) error {
	separator := "[\n\t"
	if l.started {
		separator = ",\n\t"
	}
	l.started = true
	value, err := decodeAny(object)
	if err != nil {
		return err
	}
	var text bytes.Buffer
	if err := encodeIndented(&text, "\t", value); err != nil {
		return err
	}
	_, err = fmt.Fprint(l.out, separator, strings.TrimSuffix(text.String(), "\n"))
	return err
}

func (l *listPrinter) end() error {
	_, err := fmt.Fprint(l.out, "\n]\n\n")
	return err
}

// printSorted prints JSON with sorted keys and a trailing blank line, as Incus does.
func printSorted(w io.Writer, data json.RawMessage) error {
	value, err := decodeAny(data)
	if err != nil {
		return err
	}
	return printRaw(w, value)
}

func decodeAny(data json.RawMessage) (value any, err error) {
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber() // print numbers verbatim
	err = d.Decode(&value)
	return value, err
}

func printRaw(w io.Writer, value any) error {
	if err := encodeIndented(w, "", value); err != nil {
		return err
	}
	_, err := fmt.Fprintln(w)
	return err
}

// encodeIndented writes value as JSON. prefix begins every line except the first.
func encodeIndented(w io.Writer, prefix string, value any) error {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	e.SetIndent(prefix, "\t")
	return e.Encode(value)
}

package cli

import (
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"incusd/api"
)

// AddKillAfterFlag adds --kill-after to a command that shuts containers down. *seconds stays nil without the flag.
func AddKillAfterFlag(cmd *cobra.Command, seconds **int) {
	const usage = "Kill a container that has not shut down after `SECONDS`, instead of failing after 600"
	cmd.Flags().Func("kill-after", usage, func(text string) error {
		n, err := strconv.Atoi(text)
		if err != nil {
			return api.Errorf(api.BadRequest, "it is not a number of seconds")
		}
		*seconds = &n
		return api.CheckKillAfter(&n)
	})
}

// ShutdownNotices returns a function that prints, once each, the shutdowns for which an operation waits.
func (a *App) ShutdownNotices() func(*api.Operation) {
	printed := map[string]bool{}
	return func(op *api.Operation) {
		for _, line := range linesOf(op, api.OperationStopProgress) {
			if !printed[line] && !op.StatusCode.IsFinal() {
				printed[line] = true
				a.statusMu.Lock()
				a.setStatus("")
				a.statusMu.Unlock()
				a.Noticef("%s", line)
			}
		}
	}
}

// PrintWarnings prints the containers that an operation has killed, and its other warnings. op may be nil.
func (a *App) PrintWarnings(op *api.Operation) {
	for _, line := range slices.Concat(linesOf(op, api.OperationKilled), linesOf(op, api.OperationWarning)) {
		a.Warnf("%s", line)
	}
}

func linesOf(op *api.Operation, key string) []string {
	if op == nil {
		return nil
	}
	text, _ := op.Metadata[key].(string)
	return strings.FieldsFunc(text, func(r rune) bool { return r == '\n' })
}

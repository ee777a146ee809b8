package join

import (
	"fmt"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
)

// problems are all the reasons why a cluster refuses a server.
type problems []api.Error

// joinProblems combines all problems in one error; a single one keeps its own reason.
func joinProblems(list []api.Error) error {
	switch len(list) {
	case 0:
		return nil
	case 1:
		return &list[0]
	}
	return problems(list)
}

func (p problems) Error() string {
	texts := collect.Map(p, func(problem api.Error) string { return fmt.Sprintf("%s (%s)", problem.Message, problem.Reason) })
	return fmt.Sprintf("The cluster refuses this server for %d reasons: %s", len(p), strings.Join(texts, "; "))
}

// Unwrap gives all problems together one reason.
func (p problems) Unwrap() error { return api.JoinRefused }

// Problems lists the problems, for callers that show each one separately.
func (p problems) Problems() []api.Error { return p }

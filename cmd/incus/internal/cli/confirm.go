package cli

import (
	"context"
	"errors"
	"strings"

	"incusd/cmd/incus/internal/prompt"
)

// Prompter reads answers from stdin. After the first question nothing else may read from stdin, except between two
// questions.
func (a *App) Prompter() *prompt.Prompter {
	return prompt.New(a.Stdin, a.Stdout, a.Stderr, a.ReadPassword)
}

// Confirm asks question, and fails with refusal unless the answer is "yes".
func (a *App) Confirm(ctx context.Context, question, message string) error {
	answer, err := a.Prompter().Line(ctx, question)
	if err != nil {
		return err
	}
	if !strings.EqualFold(answer, "yes") {
		return errors.New(message)
	}
	return nil
}

func (a *App) ConfirmUnless(ctx context.Context, yes bool, question string) error {
	if yes {
		return nil
	}
	return a.Confirm(ctx, question, "User aborted operation")
}

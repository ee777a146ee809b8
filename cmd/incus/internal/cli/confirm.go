package cli

import (
	"context"
	"errors"
	"strings"

	"incusd/cmd/incus/internal/prompt"
)

// Prompter returns a prompter on the standard streams. It buffers stdin, so after its first question other code may
// read stdin only between questions.
func (a *App) Prompter() *prompt.Prompter {
	return prompt.New(a.Stdin, a.Stdout, a.Stderr, a.ReadPassword)
}

// Confirm asks question and returns an error with message unless the answer is "yes".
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

// ConfirmUnless is Confirm, skipped if yes is set.
func (a *App) ConfirmUnless(ctx context.Context, yes bool, question string) error {
	if yes {
		return nil
	}
	return a.Confirm(ctx, question, "User aborted operation")
}

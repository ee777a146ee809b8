package clitest

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// A Step is a command line with its expected output, last request, and body of that request.
type Step struct{ Args, Stdin, Stdout, Request, Body string }

// RunSteps runs the steps. Each has its own fake daemon.
func RunSteps(t *testing.T, fake func(*testing.T) *Shell, steps []Step) {
	t.Helper()
	for _, tt := range steps {
		t.Run(tt.Args, func(t *testing.T) {
			s := fake(t)
			if diff := cmp.Diff(tt.Stdout, s.MustRun(t, tt.Stdin, SplitArgs(tt.Args)...)); diff != "" {
				t.Errorf("-want +got of the output:\n%s", diff)
			}
			requests := s.Requests()
			last := requests[len(requests)-1]
			if diff := cmp.Diff(tt.Request+" "+tt.Body, last.Line+" "+last.Body); diff != "" {
				t.Errorf("-want +got of the last request:\n%s", diff)
			}
		})
	}
}

// SplitArgs splits a command line at spaces. An underscore stands for a space inside a word.
func SplitArgs(line string) []string {
	words := strings.Fields(line)
	for i := range words {
		words[i] = strings.ReplaceAll(words[i], "_", " ")
	}
	return words
}

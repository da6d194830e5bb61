// Package refusal defines the error with which a command declines to use a data directory. Its text states the fact,
// then the remedy, and ends with a code on which scripts can act.
package refusal

import (
	"errors"
	"strings"
)

// Code identifies a kind of refusal. Codes are in kebab case, and are listed in docs/how-to/recover.md.
type Code string

type codedError struct {
	code  Code
	fact  error
	steps []string
}

// New returns an error that wraps fact, and explains the remedy in steps. A step that starts with "granary " or
// "sudo " is a command, and is indented. The commands form one sequence, so alternatives belong in the other steps.
func New(code Code, fact error, steps ...string) error { return &codedError{code, fact, steps} }

// CodeOf returns the code of the refusal that err wraps, or "" if there is none.
func CodeOf(err error) Code {
	if e, ok := errors.AsType[*codedError](err); ok {
		return e.code
	}
	return ""
}

// Unwrap returns the fact.
func (e *codedError) Unwrap() error { return e.fact }

// Error returns the fact, the steps and the code, with blank lines around each group of commands.
func (e *codedError) Error() string {
	var b strings.Builder
	b.WriteString(e.fact.Error())
	inCommands := false
	for _, step := range append(e.steps[:len(e.steps):len(e.steps)], "Code: "+string(e.code)) {
		isCommand := strings.HasPrefix(step, "granary ") || strings.HasPrefix(step, "sudo ")
		if isCommand != inCommands {
			b.WriteString("\n")
		}
		inCommands = isCommand
		if isCommand {
			step = "  " + step
		}
		b.WriteString("\n" + step)
	}
	return b.String()
}

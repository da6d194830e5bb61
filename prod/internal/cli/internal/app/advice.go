package app

import (
	"bufio"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"granary/prod/internal/config"
)

// needsSudo reports whether the reader of this process's messages must put sudo before a granary command. That is so if
// they have used it for this one, or if they read the journal of the system service.
func (a *App) needsSudo() bool {
	isSystemService := a.Getenv("INVOCATION_ID") != "" && a.Config == config.SystemFile
	return isSystemService || a.Getenv("SUDO_USER") != ""
}

// commandStart matches the start of a command that is set off from a sentence: by a backquote, on an indented line, or
// after the words that introduce one.
var commandStart = regexp.MustCompile("(?m)(`|^ +|\\b(?:[Rr]un|[Ss]ee|with|Next):? )(granary [a-z])")

// PrefixSudo returns a message whose commands work when the operator pastes them.
func (a *App) PrefixSudo(message string) string {
	if !a.needsSudo() {
		return message
	}
	return commandStart.ReplaceAllString(message, "${1}sudo $2")
}

// ConfirmPlan prints the numbered steps of a command under a heading, and asks whether to carry them out unless
// isConfirmed is set. It returns an error if the operator declines, or cannot be asked.
func (a *App) ConfirmPlan(isConfirmed bool, heading string, steps []string) error {
	plan := heading + "\n"
	for i, step := range steps {
		plan += fmt.Sprintf("  %d. %s\n", i+1, strings.ReplaceAll(step, "\n", "\n     "))
	}

	if isConfirmed || !a.CanAsk() {
		a.PrintfUnlessJSON("%s\n", plan)
		if isConfirmed {
			return nil
		}
		return errors.New("nothing was changed, because there is no terminal on which to ask: confirm with --yes")
	}
	if !a.ask(plan) {
		return errors.New("nothing was changed")
	}
	return nil
}

// AskToContinue shows a warning and asks for confirmation. It returns false if there is no terminal.
func (a *App) AskToContinue(warning string) bool {
	return a.CanAsk() && a.ask("Warning: "+warning+".\n")
}

// CanAsk reports whether there is a terminal on which to ask.
func (a *App) CanAsk() bool { return IsTerminal(a.In) && IsTerminal(a.Err) }

func (a *App) ask(text string) bool {
	answer, _ := a.Ask(text + "Type yes to continue: ")
	return strings.EqualFold(answer, "yes")
}

// Ask shows a question, and returns the line that is typed in answer. ok is false if there is no terminal.
func (a *App) Ask(question string) (answer string, ok bool) {
	if !a.CanAsk() {
		return "", false
	}
	fmt.Fprint(a.Err, EscapeTerminalText(question))
	answer, _ = bufio.NewReader(a.In).ReadString('\n')
	return strings.TrimSpace(answer), true
}

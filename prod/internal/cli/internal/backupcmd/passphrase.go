package backupcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/config"
	"granary/prod/internal/system/encryption"
)

// doubtfulPassphraseAdvice completes a sentence about a flaw of an existing passphrase.
const doubtfulPassphraseAdvice = "so your own copy may not open the backup. Before you edit it, set the one " +
	"that you know with `granary backup change-passphrase`"

// takeJobText returns the content of jobEnvFile if that is standard input, which it then empties. The package's unit
// passes the file in this way, because the job's user cannot open it, and a variable does not show how it was written.
func takeJobText(a *app.App) string {
	in, isFile := a.In.(*os.File)
	if !isFile {
		return ""
	}
	given, _ := in.Stat()
	wanted, _ := os.Stat(jobEnvFile)
	if !os.SameFile(given, wanted) { // also after an error
		return ""
	}
	text, _ := io.ReadAll(in)
	a.In = strings.NewReader("")
	return string(text)
}

// findPassphrase returns the passphrase in a variable, or nil if that is empty. If the job's settings have the same
// one, it has the flaws of their syntax.
func findPassphrase(word, jobText string) *app.Secret {
	if word == "" {
		return nil
	}
	if jobText == "" {
		raw, _ := os.ReadFile(jobEnvFile) // most callers may not read it
		jobText = string(raw)
	}
	s := &app.Secret{Readings: []string{word}}
	if line := parseAssignments(jobText)[app.PassphraseEnv]; line.value == word {
		if flaw := line.findSyntaxFlaw(jobText); flaw != "" {
			s.Flaw = "in " + jobEnvFile + " " + flaw
		}
	}
	return s
}

// readPassphrase returns the passphrase for opening or creating the backup.
func (d Destination) readPassphrase(a *app.App, mode access) (app.Secret, error) {
	given := findPassphrase(d.lookUpSetting(a, app.PassphraseEnv), d.secrets.jobText)
	if mode != createNew {
		return readPassphrase(a, given, mode == readWrite) // a restore may go on to ask for a password
	}
	word, err := readNewPassphrase(a, given, true)
	return app.Secret{Readings: []string{word}}, err
}

// readPassphrase returns the given passphrase, or else reads an existing one from standard input.
func readPassphrase(a *app.App, given *app.Secret, isLast bool) (app.Secret, error) {
	if given != nil {
		return *given, nil
	}
	s, err := a.ReadSecret("", "passphrase", isLast)
	return s, suggestVariable(a, err)
}

func suggestVariable(a *app.App, err error) error {
	if app.IsCommandLineError(err) && !app.IsTerminal(a.In) {
		return fmt.Errorf("%w\nWithout a terminal, set %s", err, app.PassphraseEnv)
	}
	return err
}

// readNewPassphrase checks the given passphrase, or else reads a new one from standard input. A container cannot see
// what a Compose file has made of its variable, so the owner has to confirm that one if isAttended is set.
func readNewPassphrase(a *app.App, given *app.Secret, isAttended bool) (string, error) {
	if given == nil {
		word, err := a.ReadNewPassword("", "passphrase")
		return word, cmp.Or(suggestVariable(a, err), checkPassphraseLength(word))
	}
	if err := cmp.Or(given.CheckNew("passphrase"), checkPassphraseLength(given.Text())); err != nil {
		return "", err
	}
	if isAttended && a.Getenv(config.ImageVariable) != "" {
		own, err := a.ReadSecret("", "passphrase, from your own copy", true)
		if err != nil || own.Text() != given.Text() {
			return "", app.ConfigError(errors.Join(err, fmt.Errorf("in a container, a new passphrase in %s must match "+
				"the one that you type or redirect to standard input, because Compose replaces $NAME and $$ in "+
				"its files. Write each $ as $$ there", app.PassphraseEnv)))
		}
	}
	return given.Text(), nil
}

func checkPassphraseLength(word string) error {
	if len(word) < encryption.PassphraseMin {
		return app.UsageError(fmt.Errorf("the passphrase needs at least %d bytes", encryption.PassphraseMin))
	}
	return nil
}

package app

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"
)

// PassphraseEnv is the environment variable that supplies the backup passphrase to scripts.
const PassphraseEnv = "GRANARY_PASSPHRASE"

// ReadPassphrase returns the backup passphrase from the environment or standard input. On a terminal, a new
// passphrase must be typed twice.
func (a *App) ReadPassphrase(isNew bool) (string, error) {
	if word := a.Getenv(PassphraseEnv); word != "" {
		return word, nil
	}
	word, err := a.ReadPassword("", "passphrase", isNew)
	if err != nil && !IsTerminal(a.In) {
		err = fmt.Errorf("%w\nWithout a terminal, set %s", err, PassphraseEnv)
	}
	return word, err
}

// readNewSecret reads a new secret like readSecretLine, but asks for it twice on a terminal to catch typos.
func (a *App) readNewSecret(prompt string) (string, error) {
	word, err := a.readSecretLine(prompt)
	if err != nil || !IsTerminal(a.In) {
		return word, err
	}
	if again, err := a.readSecretLine(prompt + " again"); err != nil || again != word {
		return "", errors.Join(err, UsageError(fmt.Errorf("the %ss do not match", prompt)))
	}
	return word, nil
}

// ReadPassword reads a password from the first line of file, or from standard input if file is empty. On a
// terminal, a new password must be typed twice.
func (a *App) ReadPassword(file, prompt string, isNew bool) (string, error) {
	if file == "" && isNew {
		return a.readNewSecret(prompt)
	}
	if file == "" {
		return a.readSecretLine(prompt)
	}
	text, err := os.ReadFile(file)
	line, _, _ := strings.Cut(string(text), "\n")
	line = strings.TrimSuffix(line, "\r")
	if err == nil && line == "" {
		err = fmt.Errorf("the first line of %s is empty", file)
	}
	if err != nil {
		return "", UsageError(fmt.Errorf("read the %s: %w", prompt, err))
	}
	return line, nil
}

// maxSecretSize is the maximum length in bytes of a secret read from standard input.
const maxSecretSize = 4 << 10

// readSecretLine reads exactly one line from standard input, without echo on a terminal. It does not read ahead, so
// later prompts can share a pipe. Spaces are preserved, because a password may start with one.
func (a *App) readSecretLine(prompt string) (string, error) {
	var line string
	var err error
	if IsTerminal(a.In) {
		var typed []byte
		fmt.Fprintf(a.Err, "%s: ", prompt)
		typed, err = term.ReadPassword(int(a.In.(*os.File).Fd()))
		fmt.Fprintln(a.Err)
		line = string(typed)
	} else {
		for next := []byte{0}; err == nil && next[0] != '\n' && len(line) < maxSecretSize; {
			if _, err = io.ReadFull(a.In, next); err == nil {
				line += string(next)
			}
		}
	}

	line = strings.TrimRight(line, "\r\n")
	if strings.TrimSpace(line) == "" {
		if err == nil || errors.Is(err, io.EOF) {
			err = errors.New("the input is empty")
		}
		return "", UsageError(fmt.Errorf("read the %s from standard input: %w", prompt, err))
	}
	return line, nil
}

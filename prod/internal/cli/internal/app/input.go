package app

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/term"

	"granary/prod/textfile"
)

// PassphraseEnv is the environment variable that supplies the backup passphrase to scripts.
const PassphraseEnv = "GRANARY_PASSPHRASE"

// FormerPassphraseEnv keeps each replaced passphrase in the settings of the backup job. Its owner may not know it, and
// the other disks of a rotation still need it. Only backup change-passphrase opens a backup with it.
const FormerPassphraseEnv = "FORMER_PASSPHRASE"

// maxSecretSize is the maximum length in bytes of a line that is read from standard input.
const maxSecretSize = 4 << 10

// ReadSecret reads a secret from the first line of file, or from the next line of standard input if file is empty.
// isLast says that no other prompt follows, so that any further text is a flaw of the secret.
func (a *App) ReadSecret(file, prompt string, isLast bool) (Secret, error) {
	lines, source := &lineReader{in: a.In, consumed: a.secretInput, limit: maxSecretSize}, "standard input"
	switch {
	case file != "":
		raw, err := textfile.ReadRaw(file, textfile.SecretMax)
		if err != nil {
			return Secret{}, UsageError(fmt.Errorf("read the %s: %w", prompt, err))
		}
		lines, source = &lineReader{in: bytes.NewReader(raw), limit: len(raw) + 1}, file
	case IsTerminal(a.In):
		fmt.Fprintf(a.Err, "%s: ", prompt)
		typed, err := term.ReadPassword(int(a.In.(*os.File).Fd()))
		fmt.Fprintln(a.Err)
		if err != nil {
			return Secret{}, UsageError(fmt.Errorf("read the %s: %w", prompt, err))
		}
		lines.in, lines.consumed = bytes.NewReader(typed), nil
	}

	s, err := lines.readLine()
	if file == "" {
		a.secretInput = slices.Clone(lines.consumed)
	}
	if strings.TrimSpace(s.Readings[len(s.Readings)-1]) == "" {
		if err == nil || errors.Is(err, io.EOF) {
			err = errors.New("the input is empty")
		}
		return Secret{}, UsageError(fmt.Errorf("read the %s from %s: %w", prompt, source, err))
	}
	if isLast && s.Flaw == "" && lines.hasOtherText(s.Text()) {
		s.Flaw = "is followed by another line in " + source + ", which is not part of it"
	}
	return s, nil
}

// ReadNewPassword reads a new password or passphrase like ReadSecret, and refuses it if it has a flaw. On a terminal,
// it must be typed twice.
func (a *App) ReadNewPassword(file, prompt string) (string, error) {
	s, err := a.ReadSecret(file, prompt, true)
	if err != nil {
		return "", err
	}
	if err := s.CheckNew(prompt); err != nil {
		return "", err
	}
	if file == "" && IsTerminal(a.In) {
		again, err := a.ReadSecret("", prompt+" again", true)
		if err != nil || again.Text() != s.Text() {
			return "", errors.Join(err, UsageError(fmt.Errorf("the %ss do not match", prompt)))
		}
	}
	return s.Text(), nil
}

// ReadTrimmedSecret reads a key or a token from the next line of standard input, without surrounding whitespace.
func (a *App) ReadTrimmedSecret(prompt string) (string, error) {
	s, err := a.ReadSecret("", prompt, false)
	if err != nil {
		return "", err
	}
	return strings.TrimSpace(s.Text()), nil
}

// lineReader reads secrets from the lines of a text file. It does not read ahead, so that prompts can share a pipe.
type lineReader struct {
	in       io.Reader
	consumed []byte // from the start of the input, which determines the encoding
	limit    int    // of a line, in bytes
}

// readLine returns the next line, also together with the error that has ended it.
func (r *lineReader) readLine() (s Secret, err error) {
	start, next := len(r.consumed), []byte{0}
	for len(r.consumed)-start < r.limit {
		if _, err = io.ReadFull(r.in, next); err != nil {
			break
		}
		r.consumed = append(r.consumed, next[0])
		// In UTF-16, a line feed has two bytes, and other characters can contain the same byte.
		if bytes.IndexByte(r.consumed[max(len(r.consumed)-2, start):], '\n') >= 0 {
			if text, _ := textfile.Decode(r.consumed); bytes.HasSuffix(text, []byte("\n")) {
				break
			}
		}
	}
	if len(r.consumed)-start >= r.limit {
		s.Flaw = fmt.Sprintf("reaches the limit of %d bytes for a line", r.limit)
	}

	// Up to version 0.7, a secret consisted of the bytes before the first line feed.
	raw, _, _ := strings.Cut(string(r.consumed[start:]), "\n")
	s.Readings = slices.Compact([]string{strings.TrimRight(raw, "\r"), strings.TrimSuffix(raw, "\r")})
	if text, decodeErr := textfile.Decode(r.consumed); decodeErr == nil && len(r.consumed) > start {
		lines := strings.Split(strings.TrimSuffix(string(text), "\n"), "\n")
		s.Readings = slices.Compact(slices.Insert(s.Readings, 0, strings.TrimRight(lines[len(lines)-1], "\r")))
	}
	return s, err
}

// hasOtherText reports whether the next line that is not blank differs from word, which a script may send twice.
// It does not wait long for a pipe that stays open. The reader must not be used afterwards.
func (r *lineReader) hasOtherText(word string) bool {
	found := make(chan bool, 1)
	go func() {
		for len(r.consumed) < int(textfile.SecretMax) {
			s, err := r.readLine()
			if isBlank := strings.TrimSpace(s.Text()) == ""; !isBlank || err != nil {
				found <- !isBlank && s.Text() != word
				return
			}
		}
		found <- true
	}()
	select {
	case isFound := <-found:
		return isFound
	case <-time.After(time.Second):
		return false
	}
}

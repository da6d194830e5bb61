package app

import "strings"

// ReadTrimmedSecret is like readSecretLine, but trims surrounding whitespace.
func (a *App) ReadTrimmedSecret(prompt string) (string, error) {
	line, err := a.readSecretLine(prompt)
	return strings.TrimSpace(line), err
}

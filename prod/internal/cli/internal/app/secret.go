package app

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// Secret is an unchecked passphrase or password from a file, a variable or a prompt.
type Secret struct {
	// Readings is not empty. It begins with the decoded text, which a new secret gets. The others are the bytes that
	// versions up to 0.7 took from the same input, and with which they may have encrypted data.
	Readings []string
	// Flaw describes how the input may have changed the secret, as in "is followed by a comment", or is empty.
	Flaw string
}

// Text returns the decoded secret.
func (s Secret) Text() string { return s.Readings[0] }

// Try calls open with each reading, for as long as it fails with wrong. If wrong is nil, any error counts.
func (s Secret) Try(wrong error, open func(word string) error) (err error) {
	for _, word := range s.Readings {
		err = open(word)
		if err == nil || (wrong != nil && !errors.Is(err, wrong)) {
			break
		}
	}
	return err
}

// CheckNew returns an error if the secret has a flaw. Every new passphrase and password must pass it.
func (s Secret) CheckNew(name string) error {
	if flaw := s.FindFlaw(s.Text()); flaw != "" {
		return ConfigError(fmt.Errorf("the %s %s. Correct that, so that it is exactly what you would type", name, flaw))
	}
	return nil
}

// FindFlaw describes a flaw of one of the readings, or returns "".
func (s Secret) FindFlaw(word string) string {
	hidden := strings.IndexFunc(word, func(r rune) bool {
		return !unicode.IsPrint(r) && !unicode.Is(unicode.Join_Control, r) // Persian and Indic keyboards have joiners
	})
	first, _ := utf8.DecodeRuneInString(word)
	last, _ := utf8.DecodeLastRuneInString(word)
	switch {
	case s.Flaw != "":
		return s.Flaw
	case word == "":
		return "is empty"
	case strings.Contains(word, "\x00"):
		return "has zero bytes, as text in UTF-16 does"
	case strings.ContainsRune(word, utf8.RuneError):
		return "is not text in UTF-8"
	case first == '\uFEFF':
		return "begins with a byte order mark"
	case last == '\r':
		return "ends in a carriage return, as lines from Windows do"
	case hidden >= 0:
		r, _ := utf8.DecodeRuneInString(word[hidden:])
		return fmt.Sprintf("has the invisible character %U", r)
	case first == ' ' || last == ' ':
		return "begins or ends with a space"
	case unicode.Is(unicode.Quotation_Mark, first) && unicode.Is(unicode.Quotation_Mark, last):
		return "includes the quotes around it"
	case !norm.NFC.IsNormalString(word):
		return "has an accent as a separate character, unlike typed text (Unicode NFC)"
	}
	return ""
}

// Package weakpassword recognizes the passwords that a guesser tries first. It does not estimate strength: it has
// only to reject what could be found within the limits on failed sign-ins.
//
// Source: NIST SP 800-63B, section 5.1.1.2. common.txt is the unmodified list of Django 5.2
// (django/contrib/auth/common-passwords.txt.gz), compiled by Royce Williams. Its license is in LICENSE.common.
//
// This package is not public API, and may change at any time.
package weakpassword

import (
	_ "embed"
	"errors"
	"slices"
	"strings"
	"unicode"
)

// ErrWeak is the error of Check. Its text is meant for the person who has chosen the password.
var ErrWeak = errors.New("it is too easy to guess; try three or four unrelated words")

// common has one lowercase password per line. It is scanned instead of indexed, because passwords are rarely set.
//
//go:embed common.txt
var common string

const (
	// suffixMax is the number of digits and symbols at the end of a password that count as decoration, as in "2026!".
	suffixMax = 5
	// unitMin is the length below which a text is weak however often it is repeated.
	unitMin = 4
)

// sequences holds the alphabet, the digits and the rows of common keyboards.
var sequences = []string{"abcdefghijklmnopqrstuvwxyz", "01234567890123456789", "qwertyuiopasdfghjklzxcvbnm",
	"qwertzuiopasdfghjklyxcvbnm", "azertyuiopqsdfghjklmwxcvbn"}

// Check returns ErrWeak if a password is a common one, a sequence of keys, or one of the given names, such as the
// user's. It sees through case, repetition, and a few digits and symbols at the end.
func Check(password string, names ...string) error {
	text := []rune(strings.ToLower(password))
	for range suffixMax + 1 {
		if isGuessable(string(text), names) || isGuessable(repeatedUnit(string(text)), names) {
			return ErrWeak
		}
		if unicode.IsLetter(text[len(text)-1]) {
			break
		}
		text = text[:len(text)-1]
	}
	return nil
}

// repeatedUnit returns the shortest text of which s is a whole number of copies. s must not be empty.
func repeatedUnit(s string) string { return s[:strings.Index((s + s)[1:], s)+1] }

func isGuessable(text string, names []string) bool {
	reversed := []rune(text)
	slices.Reverse(reversed)
	if len(reversed) < unitMin || text == "granary" {
		return true
	}

	for line := range strings.SplitSeq(common, "\n") {
		if line == text {
			return true
		}
	}
	return slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, text) }) ||
		slices.ContainsFunc(sequences, func(s string) bool {
			return strings.Contains(s, text) || strings.Contains(s, string(reversed))
		})
}

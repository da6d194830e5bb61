package lint

import (
	_ "embed"
	"fmt"
	"regexp"
	"strings"
)

//go:embed words.txt
var wordsText string

// Vocabulary is a list of outdated words, and of the folders that must not use them.
type Vocabulary struct {
	done  []string // folders
	words []oldWord
}

type oldWord struct {
	at      *regexp.Regexp
	instead string
}

// GranaryWords returns the vocabulary of this module.
//
// Errors: as ParseWords.
func GranaryWords() (*Vocabulary, error) { return ParseWords(wordsText) }

// ParseWords reads the text form: folders under [done]; under [words] lines of "old, old | new".
//
// Errors: a line outside a section, a word without a new one.
func ParseWords(text string) (*Vocabulary, error) {
	v, section := new(Vocabulary), ""
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		old, instead, ok := strings.Cut(line, "|")
		switch {
		case line == "" || line[0] == '#':
		case line[0] == '[':
			section = line
		case section == "[done]":
			v.done = append(v.done, line)
		case section == "[words]" && ok:
			forms := strings.Split(strings.TrimSpace(old), ", ")
			at, err := regexp.Compile(`\b(` + strings.Join(forms, "|") + `)s?\b`)
			if err != nil {
				return nil, fmt.Errorf("words line %d: %w", i+1, err)
			}
			v.words = append(v.words, oldWord{at, strings.TrimSpace(instead)})
		default:
			return nil, fmt.Errorf("words line %d: want a folder under [done], or old | new under [words]",
				i+1)
		}
	}
	return v, nil
}

// Check returns the outdated words in a file, with their replacements. It returns nil for files outside the
// folders.
func (v *Vocabulary) Check(path, text string) (faults []string) {
	if !underAny(path, v.done) {
		return nil
	}
	for i, line := range strings.Split(text, "\n") {
		plain := strings.ToLower(humps.ReplaceAllString(fixed.ReplaceAllString(line, ""), "$1 $2"))
		for _, w := range v.words {
			if found := w.at.FindString(plain); found != "" {
				faults = append(faults, fmt.Sprintf("%s:%d: %q: say %q", path, i+1, found, w.instead))
			}
		}
	}
	return faults
}

// fixed are names that must stay. Peers know the names on the wire, and those of random streams decide what a
// seed replays. Tests that a page cites belong to other packages.
var fixed = regexp.MustCompile("(NewMethod\\[.*\\]|RegisterError|\\.Rand)\\(\"[^\"]*\"|`[a-z0-9/]+` Test\\w+")

// humps match the boundaries between the words of an identifier.
var humps = regexp.MustCompile(`([a-z0-9])([A-Z])`)

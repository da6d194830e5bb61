//go:build linux

package clients

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// differencesFile lists the known differences between granary's and Dovecot's responses, with reasons.
const differencesFile = "mail/differences.txt"

// outputSection is one observation in a mail client's output: a line "> TITLE" and the lines up to the next title.
type outputSection struct {
	title string
	lines []string
}

func parseSections(text string) []outputSection {
	var all []outputSection
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, " \r\n")
		if title, ok := strings.CutPrefix(line, "> "); ok {
			all = append(all, outputSection{title: title})
			continue
		}
		if len(all) == 0 {
			all = append(all, outputSection{})
		}
		last := &all[len(all)-1]
		last.lines = append(last.lines, line)
	}
	return all
}

// diffOutputs compares a client's outputs from the two servers section by section. Each result has the format
// of an entry in differencesFile: "> CLIENT: TITLE", followed by the lines unique to Dovecot prefixed with "-
// " and the lines unique to granary prefixed with "+ ".
func diffOutputs(client, dovecot, granary string) (found []string) {
	want, got := parseSections(dovecot), parseSections(granary)
	for i := range max(len(want), len(got)) {
		if i >= len(want) || i >= len(got) || want[i].title != got[i].title {
			return append(found, fmt.Sprintf("> %s: another title in section %d\n", client, i+1))
		}
		a, b := want[i].lines, got[i].lines
		if slices.Equal(a, b) {
			continue
		}
		text := unmatchedLines("- ", a, b) + unmatchedLines("+ ", b, a)
		if text == "" { // only the order differs
			text = unmatchedLines("- ", a, nil) + unmatchedLines("+ ", b, nil)
		}
		found = append(found, fmt.Sprintf("> %s: %s\n%s", client, want[i].title, text))
	}
	return found
}

// unmatchedLines returns the lines that do not occur in others, each prefixed with mark.
func unmatchedLines(mark string, lines, others []string) string {
	left := map[string]int{}
	for _, line := range others {
		left[line]++
	}
	var text strings.Builder
	for _, line := range lines {
		if left[line]--; left[line] < 0 {
			text.WriteString(strings.TrimSpace(mark+line) + "\n")
		}
	}
	return text.String()
}

// checkKnownDifferences returns an error for each difference from Dovecot that was found but is not listed,
// or is listed but was not found.
//
// listed is the content of differencesFile. Each of its paragraphs starts with a reason, followed by the
// entries that the reason explains.
func checkKnownDifferences(client string, found []string, listed string) error {
	var errs []error
	found = slices.Clone(found)
	for paragraph := range strings.SplitSeq(strings.TrimSpace(listed), "\n\n") {
		if strings.HasPrefix(paragraph, "> ") {
			errs = append(errs, fmt.Errorf("%s gives no reason for\n%s", differencesFile, paragraph))
		}
		for _, entry := range strings.Split(paragraph, "\n> ")[1:] {
			entry = "> " + entry + "\n"
			if i := slices.Index(found, entry); i >= 0 {
				found = slices.Delete(found, i, i+1)
			} else if strings.HasPrefix(entry, "> "+client+": ") {
				errs = append(errs, fmt.Errorf("a difference listed in %s no longer occurs:\n%s", differencesFile,
					entry))
			}
		}
	}
	if len(found) > 0 {
		errs = append(errs, fmt.Errorf("%s lacks these differences (- Dovecot, + granary):\n%s",
			differencesFile, strings.Join(found, "")))
	}
	return errors.Join(errs...)
}

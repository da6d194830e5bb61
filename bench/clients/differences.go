//go:build linux

package clients

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// differencesFile lists where granary answers differently from Dovecot, and why.
const differencesFile = "mail/differences.txt"

// section is one observation of a mail client: a line "> TITLE", and the lines up to the next one.
type section struct {
	title string
	lines []string
}

func sections(text string) []section {
	var all []section
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, " \r\n")
		if title, ok := strings.CutPrefix(line, "> "); ok {
			all = append(all, section{title: title})
			continue
		}
		if len(all) == 0 {
			all = append(all, section{})
		}
		last := &all[len(all)-1]
		last.lines = append(last.lines, line)
	}
	return all
}

// differences compares the outputs of a client section by section. Each result has the form of an entry of
// differencesFile: "> CLIENT: TITLE", Dovecot's own lines after "- ", and granary's after "+ ".
func differences(client, dovecot, granary string) (found []string) {
	want, got := sections(dovecot), sections(granary)
	for i := range max(len(want), len(got)) {
		if i >= len(want) || i >= len(got) || want[i].title != got[i].title {
			return append(found, fmt.Sprintf("> %s: another title in section %d\n", client, i+1))
		}
		a, b := want[i].lines, got[i].lines
		if slices.Equal(a, b) {
			continue
		}
		text := unmatched("- ", a, b) + unmatched("+ ", b, a)
		if text == "" { // only the order differs
			text = unmatched("- ", a, nil) + unmatched("+ ", b, nil)
		}
		found = append(found, fmt.Sprintf("> %s: %s\n%s", client, want[i].title, text))
	}
	return found
}

// unmatched returns the lines that others lack, each after a mark.
func unmatched(mark string, lines, others []string) string {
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

// judgeDifferences returns an error for each difference that is found but not named, or named but not found.
//
// named has paragraphs. Each begins with a reason, and goes on with the entries that it explains.
func judgeDifferences(client string, found []string, named string) error {
	var errs []error
	found = slices.Clone(found)
	for paragraph := range strings.SplitSeq(strings.TrimSpace(named), "\n\n") {
		if strings.HasPrefix(paragraph, "> ") {
			errs = append(errs, fmt.Errorf("%s gives no reason for\n%s", differencesFile, paragraph))
		}
		for _, entry := range strings.Split(paragraph, "\n> ")[1:] {
			entry = "> " + entry + "\n"
			if i := slices.Index(found, entry); i >= 0 {
				found = slices.Delete(found, i, i+1)
			} else if strings.HasPrefix(entry, "> "+client+": ") {
				errs = append(errs, fmt.Errorf("a difference of %s is gone:\n%s", differencesFile, entry))
			}
		}
	}
	if len(found) > 0 {
		errs = append(errs, fmt.Errorf("%s lacks these differences (- Dovecot, + granary):\n%s",
			differencesFile, strings.Join(found, "")))
	}
	return errors.Join(errs...)
}

package statuscmd

import (
	"io"
	"regexp"
	"strings"
	"unicode/utf8"

	"granary/prod/internal/cli/internal/app"
)

// labelWidth is the column at which the text of a line such as "health   healthy" begins.
const labelWidth = 9

var (
	// linePrefix matches the indentation of a line, with the marker of a warning or a list item.
	linePrefix = regexp.MustCompile(`^ +(?:(?:!!?|-) )?`)
	// spacedWord matches a word and the spaces before it. A command in backquotes counts as one word, so that it can
	// be copied.
	spacedWord = regexp.MustCompile(" *(?:`[^`]*`|[^ ])+")
)

// printWrapped wraps the output of printText to the width of the terminal. Other output keeps its long lines, so that
// it can be searched.
func printWrapped(a *app.App, printText func()) {
	io.WriteString(a.Out, captureWrapped(a, app.TerminalWidth(a.Out), printText))
}

// captureWrapped returns the output of printText, wrapped to a width.
func captureWrapped(a *app.App, width int, printText func()) string {
	var text, wrapped strings.Builder
	out := a.Out
	a.Out = &text
	printText()
	a.Out = out
	for line := range strings.Lines(text.String()) {
		wrapped.WriteString(wrapLine(strings.TrimSuffix(line, "\n"), width) + "\n")
	}
	return wrapped.String()
}

// wrapLine breaks a line between words, and aligns the new lines with its text. A width of 0 means no limit.
func wrapLine(line string, width int) string {
	if width == 0 {
		return line
	}
	wrapped := linePrefix.FindString(line)
	column, indent := len(wrapped), len(wrapped)
	if indent == 0 {
		indent = labelWidth
	}
	for _, word := range spacedWord.FindAllString(line[column:], -1) {
		if column > indent && column+utf8.RuneCountInString(word) > width {
			wrapped += "\n" + strings.Repeat(" ", indent)
			word, column = strings.TrimLeft(word, " "), indent
		}
		wrapped += word
		column += utf8.RuneCountInString(word)
	}
	return wrapped
}

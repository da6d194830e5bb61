package app

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"granary/core/lib/phrase"
)

// PrintfUnlessJSON prints an informational message, unless --json is set.
func (a *App) PrintfUnlessJSON(format string, args ...any) {
	if !a.JSON {
		a.Printf(format, args...)
	}
}

// SleepPollInterval sleeps for a second between polls or retries, or until the command is cancelled.
func (a *App) SleepPollInterval() {
	select {
	case <-a.Ctx.Done():
	case <-time.After(time.Second):
	}
}

const (
	// terminalProgressInterval and logProgressInterval are the intervals between progress reports when
	// standard error is a terminal and when it is not.
	terminalProgressInterval = time.Second
	logProgressInterval      = time.Minute
)

// ShowProgress periodically writes the result of progress to standard error until stop is called.
func (a *App) ShowProgress(progress func() string) (stop func()) {
	interval := logProgressInterval
	before := ""
	after := "\n"
	if IsTerminal(a.Err) {
		interval = terminalProgressInterval
		before = "\r\x1b[K"
		after = ""
	}

	ctx, cancel := context.WithCancel(a.Ctx)
	var printer sync.WaitGroup
	printer.Go(func() {
		for tick := time.Tick(interval); ; {
			select {
			case <-ctx.Done():
				io.WriteString(a.Err, before)
				return
			case <-tick:
				fmt.Fprint(a.Err, before, progress(), after)
			}
		}
	})

	return func() {
		cancel()
		printer.Wait()
	}
}

// Table prints rows of text in aligned columns. The header is printed with the first row.
type Table struct {
	a      *App
	W      *tabwriter.Writer
	header []string
	rows   int
}

// NewTable returns a table with the given column headings, which writes to standard output.
func (a *App) NewTable(head ...string) *Table {
	return &Table{a: a, W: tabwriter.NewWriter(a.Out, 0, 0, 2, ' ', 0), header: head}
}

// AddRow adds a row. Control characters in its cells are escaped.
func (t *Table) AddRow(cells ...any) {
	if t.rows == 0 {
		fmt.Fprintln(t.W, strings.Join(t.header, "\t"))
	}
	t.rows++
	texts := phrase.FormatEach(cells, func(c any) string { return cmp.Or(EscapeTerminalLine(fmt.Sprint(c)), "-") })
	fmt.Fprintln(t.W, strings.Join(texts, "\t"))
}

// Flush prints the table, or placeholder if it has no rows.
func (t *Table) Flush(placeholder string) {
	if t.rows == 0 {
		t.a.Printf("%s\n", placeholder)
	}
	t.W.Flush()
}

package statuscmd

import (
	"cmp"
	"strings"

	"granary/core/service/health"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// PrintWarnings prints one warning for each cause, and reports whether there was any. It omits notes.
func PrintWarnings(a *app.App, list health.Warnings) (printed bool) {
	for _, w := range list {
		if w.PartOf != "" || w.Severity == health.SeverityNote {
			continue
		}
		a.Printf("\n%s", display.Choose(printed, "", "Warnings:\n"))
		printWarning(a, w, display.Choose(w.Severity == health.SeverityCritical, "!!", "!"), "What to do: ")
		printed = true
	}
	return printed
}

// printNotes prints the entries of a list of warnings that need no action.
func printNotes(a *app.App, list health.Warnings) {
	heading := "Notes:\n"
	for _, w := range list {
		if w.PartOf == "" && w.Severity == health.SeverityNote {
			a.Printf("\n%s", heading)
			printWarning(a, w, "-", "")
			heading = ""
		}
	}
}

func printWarning(a *app.App, w health.Warning, marker, remedyLabel string) {
	printWrapped(a, func() {
		// A node of version 0.4 or earlier sends only the text.
		a.Printf("%3s %s\n", marker, cmp.Or(w.Title, w.Text))
		if w.Title == "" {
			return
		}
		for paragraph := range strings.SplitSeq(w.Cause+"\n"+remedyLabel+w.Remedy, "\n") {
			a.Printf("    %s\n", paragraph)
		}
	})
}

package statuscmd

import (
	"fmt"
	"strings"

	"granary/core/api/admin/statusapi"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// PrintWarnings prints one warning for each cause, and reports whether there was any. It omits notes.
func PrintWarnings(a *app.App, list health.Warnings) (printed bool) {
	for _, w := range list {
		if w.PartOf != "" || w.Severity == warning.Note {
			continue
		}
		a.Printf("\n%s", display.Choose(printed, "", "Warnings:\n"))
		label := display.Choose(w.NodeName == "", "What to do: ", "What to do on "+w.NodeName+": ")
		if w.CanAcknowledge {
			w.Remedy += fmt.Sprintf("\nIf this is deliberate, run `granary status --acknowledge %s`.", w.Kind)
		}
		printWarning(a, w, display.Choose(w.Severity == warning.Critical, "!!", "!"), label)
		printed = true
	}
	return printed
}

// printNotes prints the entries of a list of warnings that need no action.
func printNotes(a *app.App, list health.Warnings) {
	heading := "Notes:\n"
	for _, w := range list {
		if w.PartOf == "" && w.Severity == warning.Note {
			a.Printf("\n%s", heading)
			if w.Acknowledged {
				w.Remedy = fmt.Sprintf("This is acknowledged. To undo that, run `granary status --unacknowledge %s`.",
					w.Kind)
			}
			printWarning(a, w, "-", "")
			heading = ""
		}
	}
}

func printWarning(a *app.App, w health.Warning, marker, remedyLabel string) {
	printWrapped(a, func() {
		a.Printf("%3s %s\n", marker, w.Title)
		for paragraph := range strings.SplitSeq(a.PrefixSudo(w.Cause+"\n"+remedyLabel+w.Remedy), "\n") {
			a.Printf("    %s\n", paragraph)
		}
	})
}

func printAcknowledgement(a *app.App, result statusapi.Acknowledgement) {
	printWrapped(a, func() {
		a.Printf("Acknowledged:\n")
		for _, w := range result.Warnings {
			a.Printf("  - %s\n", w.Title)
		}
	})
	a.Printf("The warning returns if %s.\n", result.ReturnsIf)
}

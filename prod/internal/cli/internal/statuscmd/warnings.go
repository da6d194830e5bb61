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
		if needsAction(w) {
			a.Printf("\n%s", display.Choose(printed, "", "Warnings:\n"))
			printWarning(a, w, markerOf(w), describeRemedy(w))
			printed = true
		}
	}
	return printed
}

// needsAction reports whether a warning is neither a note nor a symptom of another one.
func needsAction(w health.Warning) bool { return w.PartOf == "" && w.Severity != warning.Note }

func markerOf(w health.Warning) string {
	return display.Choose(w.Severity == warning.Critical, "!!", "!")
}

// describeRemedy returns the paragraphs that say what to do about a warning, and where.
func describeRemedy(w health.Warning) string {
	if w.CanAcknowledge {
		w.Remedy += fmt.Sprintf("\nIf this is deliberate, run `granary status --acknowledge %s`.", w.Kind)
	}
	return display.Choose(w.NodeName == "", "What to do: ", "What to do on "+w.NodeName+": ") + w.Remedy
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
			printWarning(a, w, "-", w.Remedy)
			heading = ""
		}
	}
}

func printWarning(a *app.App, w health.Warning, marker, remedy string) {
	printWrapped(a, func() {
		a.Printf("%3s %s\n", marker, w.Title)
		printParagraphs(a, w.Cause+"\n"+remedy)
	})
}

func printParagraphs(a *app.App, text string) {
	for paragraph := range strings.SplitSeq(a.PrefixSudo(text), "\n") {
		a.Printf("    %s\n", paragraph)
	}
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

package alert

import (
	"strings"
	"testing"

	"granary/core/service/health"
	"granary/core/service/warning"
)

func TestShortenedTextKeepsCommandsWithCaveats(t *testing.T) {
	const advice = "Run `granary node accept-loss a --yes`, but recent writes may be undone."
	for size := range textMax {
		w := health.Warning{
			Title:  "node a is offline",
			Cause:  strings.Repeat("e", 2*textMax),
			Remedy: strings.Repeat("r", size) + ". " + advice,
		}
		text := shortenText(w)
		if len(text) > textMax || strings.Contains(text, "accept") != strings.Contains(text, advice) {
			t.Fatalf("got %d bytes: %s", len(text), text)
		}
		if !strings.HasSuffix(text, "run `granary status`.") {
			t.Fatalf("the text does not say where the rest is: %s", text)
		}
		if size < textMax/2 && !strings.Contains(text, advice) {
			t.Fatalf("a long cause has displaced the remedy: %s", text)
		}
	}
}

func TestSymptomsThatNeedAlerts(t *testing.T) {
	main := health.Warning{Kind: "node-offline"}
	for _, test := range []struct {
		severity            string
		isMainInScope, want bool
	}{
		{severity: warning.Normal, isMainInScope: true, want: false},
		{severity: warning.Normal, isMainInScope: false, want: true},
		{severity: warning.Critical, isMainInScope: true, want: true},
		{severity: warning.Note, isMainInScope: false, want: false},
	} {
		symptom := health.Warning{Kind: "symptom", Severity: test.severity, PartOf: main.Key()}
		inScope := func(health.Warning) bool { return test.isMainInScope }
		if got := !isCovered(symptom, health.Warnings{main, symptom}, inScope); got != test.want {
			t.Errorf("%+v: got %v", test, got)
		}
	}
}

func TestStandingWarningDoesNotSilenceNewProblem(t *testing.T) {
	for standing, later := range map[string]string{
		"backup-failed":       "backup-job-failed",
		"node-offline":        "partitions-at-risk",
		"node-nearly-full":    "disk-nearly-full",
		"metadata-corruption": "rows-unreadable",
	} {
		main := health.Warning{Kind: standing}
		symptom := health.Warning{Kind: later, Severity: warning.Normal, PartOf: main.Key()}
		if isCovered(symptom, health.Warnings{main, symptom}, func(health.Warning) bool { return true }) {
			t.Errorf("%s gets no alert while %s is active", later, standing)
		}
	}
}

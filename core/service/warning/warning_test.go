package warning

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"granary/core/lib/golden"
)

func TestDeclarations(t *testing.T) {
	for _, spec := range All() {
		if !slices.Contains([]string{Critical, Normal, Note}, spec.Severity) || !strings.HasSuffix(spec.Summary, ".") {
			t.Errorf("%s needs a severity, and a sentence as its summary", spec.Code)
		}
		if spec.IsDataLoss && spec.Fault == "" {
			t.Errorf("%s is about lost data, but leaves the cluster healthy", spec.Code)
		}
		for _, relation := range spec.SymptomOf {
			for _, cause := range relation.Causes {
				if Lookup(cause).Rank >= spec.Rank {
					t.Errorf("%s must be declared after its cause %s", spec.Code, cause)
				}
			}
		}
	}
}

// A mistake in this list would let an operator, or somebody with a stolen token, hide a danger for good.
func TestOnlyChoicesCanBeAcknowledged(t *testing.T) {
	choices := []string{DisksSharePool, MetadataDiskSlow, NodeUnencrypted, PlainHTTP, PlainHTTPDestination,
		SingleRelay, NotServed}
	for _, spec := range All() {
		if spec.AcknowledgedUntil != "" && !slices.Contains(choices, spec.Code) {
			t.Errorf("list %s here only if it is about neither data at risk nor a pending request", spec.Code)
		}
	}
}

const referenceIntroduction = `# Warnings

<!-- Generated from core/service/warning/kinds.go by: go test ./core/service/warning -update -->

This page lists every warning that 'granary status', the console and [alerts](../how-to/monitoring.md#alerts) can show,
by the code in its field 'kind'. The codes never change. The status itself gives the details and says what to do; see
[Monitor a cluster](../how-to/monitoring.md).

If one cause has several symptoms, the status describes them within the warning about the cause. The last column
names those causes. A warning becomes critical if one of its symptoms is.
`

const choicesIntroduction = `
## Warnings that can be acknowledged

These warnings can be the result of a deliberate choice. 'granary status --acknowledge CODE'
[turns them into notes](../how-to/monitoring.md#acknowledge-a-warning). No other warning can be acknowledged.

| Code | The warning returns if |
|---|---|
`

func TestReferencePage(t *testing.T) {
	specs := All()
	slices.SortFunc(specs, func(a, b Spec) int { return cmp.Compare(a.Code, b.Code) })

	page := strings.ReplaceAll(referenceIntroduction, "'", "`")
	for _, section := range [][2]string{{Critical, "Critical warnings"}, {Normal, "Other warnings"}, {Note, "Notes"}} {
		page += "\n## " + section[1] + "\n\n| Code | Meaning | Can be a symptom of |\n|---|---|---|\n"
		for _, spec := range specs {
			if spec.Severity == section[0] {
				page += fmt.Sprintf("| `%s` | %s | %s |\n", spec.Code, spec.Summary, formatCauses(spec))
			}
		}
	}

	page += strings.ReplaceAll(choicesIntroduction, "'", "`")
	for _, spec := range specs {
		if until := spec.AcknowledgedUntil; until != "" {
			page += fmt.Sprintf("| `%s` | %s |\n", spec.Code, strings.ToUpper(until[:1])+until[1:])
		}
	}
	golden.Check(t, "../../../docs/reference/warnings.md", page)
}

func formatCauses(spec Spec) string {
	var causes []string
	for _, relation := range spec.SymptomOf {
		for _, cause := range relation.Causes {
			causes = append(causes, "`"+cause+"`")
		}
	}
	slices.Sort(causes)
	return strings.Join(slices.Compact(causes), ", ")
}

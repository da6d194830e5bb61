package check

import (
	"fmt"
	"slices"
)

// CrossCheckResult holds the results of the two consistency checkers for one history.
type CrossCheckResult struct {
	Violations []Violation // found by ReadAfterWriteDirect
	Report     ModelReport // result of ReadAfterWriteModel
}

// CrossCheck runs [ReadAfterWriteDirect] and [ReadAfterWriteModel] and verifies that they agree on every key.
// Keys on which Porcupine
// exhausted its budget are listed in the report and not compared.
//
// Errors: the checkers disagree, which indicates a bug in this package. The verdict still holds both results.
func CrossCheck(h *History, budget int) (CrossCheckResult, error) {
	v := CrossCheckResult{Violations: ReadAfterWriteDirect(h), Report: ReadAfterWriteModel(h, budget)}
	addRegularPictures(h, v.Violations)
	var broken []string
	for _, x := range v.Violations {
		if x.isPerKeyReadViolation() && !slices.Contains(v.Report.Unknown, x.Key) {
			broken = append(broken, x.Key)
		}
	}
	slices.Sort(broken)
	broken = slices.Compact(broken)
	if slices.Equal(broken, v.Report.Illegal) {
		return v, nil
	}
	return v, fmt.Errorf("check: the checkers disagree: broken keys by the direct rule %q, by the model %q",
		broken, v.Report.Illegal)
}

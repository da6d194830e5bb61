package check

import (
	"fmt"
	"iter"
	"slices"

	"granary/sim/check/picture"
)

// RenderPictures yields a file name and a page for each distinct picture of the violations: history.html,
// history-2.html and so on.
func RenderPictures(violations []Violation) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		name, drawn := "history.html", map[*picture.Picture]bool{}
		for _, v := range violations {
			if v.Picture == nil || drawn[v.Picture] {
				continue
			}
			drawn[v.Picture] = true
			if !yield(name, v.Picture.Render(v.String())) {
				return
			}
			name = fmt.Sprintf("history-%d.html", len(drawn)+1)
		}
	}
}

// SavePictures writes the pictures of the violations to a new temporary directory, for callers that have no
// directory of their own. It returns a line for the failure report, with the directory or the error, or "" if there
// is no picture.
func SavePictures(violations ...Violation) string {
	if !slices.ContainsFunc(violations, func(v Violation) bool { return v.Picture != nil }) {
		return ""
	}
	return picture.Save(RenderPictures(violations))
}

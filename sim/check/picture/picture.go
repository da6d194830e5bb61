// Package picture draws the histories that porcupine has rejected. It imports nothing of granary, so that the tests
// of every layer can use it.
//
// This package is part of granary's public API.
package picture

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/anishathalye/porcupine"
)

// stepsMax bounds the search for a picture, in steps of the model.
const stepsMax = 1_000_000

// captionOps is the number of operations that the caption spans, so that its centered text is on the first screen.
const captionOps = 8

// Picture is a search in which porcupine found no legal order. It is drawn only on demand, because that repeats
// the search.
type Picture struct {
	// Model returns the sequential specification. It may count its steps down in *steps, and give up below 0.
	Model func(steps *int) porcupine.Model
	Ops   []porcupine.Operation
}

// Render returns porcupine's visualization as a self-contained HTML page. It shows the operations, the longest
// legal order, and the operations that cannot come next. The caption may be empty. If porcupine fails, the page
// holds its error.
func (p *Picture) Render(caption string) []byte {
	ops := assignRows(p.Ops)
	steps := stepsMax
	model := p.Model(&steps)
	_, info := porcupine.CheckOperationsVerbose(model, ops, 0)
	if len(ops) > 0 && caption != "" {
		end := ops[len(ops)-1].Return
		if len(ops) > captionOps {
			end = ops[captionOps].Call
		}
		info.AddAnnotations([]porcupine.Annotation{{
			Tag:             "violation",
			Start:           ops[0].Call,
			End:             end,
			Description:     caption,
			BackgroundColor: "#fbd5da",
		}})
	}

	steps = math.MaxInt // Visualize replays the legal orders, which must not run out of steps
	var page bytes.Buffer
	if err := porcupine.Visualize(model, info, &page); err != nil {
		return []byte(err.Error())
	}
	return page.Bytes()
}

// assignRows returns the operations in order of their calls, each in the first free row of the picture. One row
// for each client would not do: a write with an unknown outcome never ends, and would cover the client's later ones.
func assignRows(ops []porcupine.Operation) []porcupine.Operation {
	ops = slices.Clone(ops)
	slices.SortStableFunc(ops, func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
	var ends []int64
	for i, op := range ops {
		row := slices.IndexFunc(ends, func(end int64) bool { return end < op.Call })
		if row < 0 {
			row, ends = len(ends), append(ends, 0)
		}
		ops[i].ClientId, ends[row] = row, op.Return
	}
	return ops
}

// Save writes pages, by file name, to a new temporary directory. It returns a line for a failure report, with the
// directory or the error.
func Save(pages iter.Seq2[string, []byte]) string {
	const label = "porcupine's pictures:"
	dir, err := os.MkdirTemp("", "granary-violation-") //det:ok the run has ended
	if err != nil {
		return fmt.Sprintln(label, err)
	}
	for name, page := range pages {
		if err := os.WriteFile(filepath.Join(dir, name), page, 0o644); err != nil { //det:ok the run has ended
			return fmt.Sprintln(label, err)
		}
	}
	return fmt.Sprintln(label, dir)
}

// SaveHistory saves the picture of one history, for a test that has called porcupine itself. It uses model.Step.
func SaveHistory(model porcupine.Model, ops []porcupine.Operation) string {
	bounded := func(steps *int) porcupine.Model {
		m := model
		m.Step = func(state, input, output any) (bool, any) {
			if *steps--; *steps < 0 {
				return false, state
			}
			return model.Step(state, input, output)
		}
		return m
	}
	p := Picture{Model: bounded, Ops: ops}
	return Save(func(yield func(string, []byte) bool) { yield("history.html", p.Render("")) })
}

package repository

import (
	"testing"

	"github.com/kopia/kopia/repo/content"

	"granary/core/rt"
)

// Each case imitates a bug in Prune. The assertion must fail, and leave all runs intact.
func TestAssertionsStopPrune(t *testing.T) {
	// Run 1 is kept, run 2 is the newest complete one, and run 3 is the newest.
	original := newMemory()
	history := []files{{"b/a": "1"}, {"b/a": "2"}, {"b/a": "3"}}
	first := original.backUp(history[0])
	original.backUp(history[1])
	must(backUp(original.open(), history[2], Outcome{Complete: false, Keep: []RunID{first.ID}}))
	original.advance(2 * day)

	removeRun := func(number int) func(*pruner) error {
		return func(p *pruner) error { return p.removeRuns(ctx, nil, p.catalog.runs[number-1:number]) }
	}
	for name, bug := range map[string]func(*pruner) error{
		"removes a kept run":              removeRun(1),
		"removes the newest complete run": removeRun(2),
		"removes the newest run":          removeRun(3),
		"does not mark a remaining run": func(p *pruner) error {
			if err := p.markChunks(ctx, p.catalog.runs[1:]); err != nil {
				return err
			}
			return p.freeSpace(ctx)
		},
		"takes all packs for unused": func(p *pruner) error {
			if err := p.markChunks(ctx, p.catalog.runs); err != nil {
				return err
			}
			return p.assertPacksUnneeded(ctx, must(p.storage.listPrefixes(ctx, content.PackBlobIDPrefixRegular)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := original.clone()
			p := &pruner{Repository: m.open(), needed: map[content.ID]bool{}, report: &PruneReport{}}
			p.catalog = must(p.loadCatalog(ctx))
			check(t, p.readClocks(ctx))

			wantError(t, bug(p), rt.ErrAssertion)
			check(t, verifyAll(m.open(), history, requiredRuns{1, 2, 3}))
		})
	}
}

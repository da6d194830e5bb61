package campaign

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"granary/sim/check"
	"granary/sim/testtier"
)

// TestMailSeeds runs mail servers under faults. The first seed also has later days. Its plan is text, and
// has the same hash when it runs again.
func TestMailSeeds(t *testing.T) {
	testtier.SkipSlow(t)
	t.Parallel()
	const firstSeed = 11
	for seed := uint64(firstSeed); seed < firstSeed+uint64(testtier.Repetitions(1, 4)); seed++ {
		p := DrawPlan(seed, Options{Mail: true})
		q, err := ReadPlan([]byte(p.String()))
		if err != nil {
			t.Fatal(err)
		}
		if q.Flags = p.Flags; !cmp.Equal(p, q) {
			t.Fatalf("seed %d: %s", seed, cmp.Diff(p, q))
		}
		r := Run(q, Options{})
		if r.Failed() {
			var b strings.Builder
			r.WriteReport(&b)
			t.Error(b.String())
		}
		if !slices.ContainsFunc(r.Mail.Ops, func(op *check.MailOp) bool {
			return op.Kind == check.MailCache && len(op.Messages) > 1
		}) {
			t.Errorf("seed %d: no client has messages at the end", seed)
		}
		if seed == firstSeed {
			checkReplay(t, r)
		}
	}
}

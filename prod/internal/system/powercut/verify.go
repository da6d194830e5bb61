package powercut

import (
	"fmt"
	"runtime"
	"slices"
	"strings"

	"granary/prod/internal/system/durable"
)

// Verify ends the recording, and fails the test if a power cut breaks a promise. It also fails if the promises still
// hold without one of the syncs that syncs.txt assigns to this test. The code under test must have stopped, because
// Verify overwrites the directory.
func (r *Recording) Verify() {
	r.t.Helper()
	v, stop := r.startVerifier()
	defer stop()
	if err := v.findViolation(nil); err != nil {
		r.t.Fatal(err)
	}
	r.t.Logf("the promises hold in %d states", len(v.passed))

	sites, _ := loadSites() // TestEverySyncIsListed reports the errors
	for _, s := range sites {
		reached := slices.ContainsFunc(r.steps, s.isOnStack)
		switch {
		case s.verdict == r.t.Name() && !reached:
			r.t.Errorf("%s: the test does not reach this sync, contrary to %s", s.name, tableName)
		case s.verdict == r.t.Name() && v.findViolation(&s) == nil:
			r.t.Errorf("%s: the test passes without this sync, contrary to %s", s.name, tableName)
		case s.verdict == "" && reached && v.findViolation(&s) != nil:
			r.t.Logf("add to %s: %s | %s", tableName, s.name, r.t.Name())
		}
	}
}

// verifier replays a recording.
type verifier struct {
	*Recording
	passed map[trial]bool
}

type trial struct {
	promise *promise
	image   uint64
}

// startVerifier ends the recording. Syncs are skipped until stop is called, since no check depends on them.
func (r *Recording) startVerifier() (v verifier, stop func()) {
	r.stop()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.addStep(step{})
	r.verified = true
	return verifier{r, map[trial]bool{}}, durable.Intercept(func(op durable.Op, perform func() error) error {
		if op.Kind == durable.AtomicCommit {
			return perform()
		}
		return nil
	})
}

// findViolation describes the first cut that breaks a promise, or returns nil. It ignores the syncs of the site
// dropped, unless that is nil.
func (v verifier) findViolation(dropped *site) error {
	h, mutated := history{}, false
	for i, s := range v.steps {
		for _, c := range s.changes {
			h.add(c.node, c.to)
		}

		// If nothing has changed, the cut at the previous step has covered all states that are possible now.
		isNew := i > 0 && (len(s.changes) > 0 || s.promise != v.steps[i-1].promise || v.steps[i-1].committed != nil)
		if s.promise != nil && isNew && (dropped == nil || mutated) {
			if err := v.checkCut(h, s.promise); err != nil {
				return fmt.Errorf("a power cut %s breaks the promise %q: %w", s.describe(), s.promise.name, err)
			}
		}

		drop := dropped != nil && dropped.isOnStack(s)
		mutated = mutated || drop
		h.applySync(s, drop)
	}
	return nil
}

func (v verifier) checkCut(h history, p *promise) error {
	for im := range h.images(v.rootNode) {
		key := trial{p, im.hash()}
		if v.passed[key] {
			continue
		}
		if err := im.writeTo(v.root); err != nil {
			v.t.Fatal(err)
		}

		if err := p.check(); err != nil {
			var files strings.Builder
			for _, f := range im.files {
				if f.content != nil {
					fmt.Fprintf(&files, "\n  %s, %d bytes", f.path, f.content.size)
				}
			}
			return fmt.Errorf("if %s: %w\nfiles after the cut:%s", im.description, err, &files)
		}
		v.passed[key] = true
	}
	return nil
}

// describe returns the position of a step, for error messages.
func (s step) describe() string {
	i := slices.IndexFunc(s.stack, func(f runtime.Frame) bool { return !strings.Contains(f.File, "/durable/") })
	if i < 0 {
		return "between two syncs"
	}
	return fmt.Sprintf("before the sync of %s at %s:%d", s.op.Path, s.stack[i].File, s.stack[i].Line)
}

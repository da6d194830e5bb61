package bolt

import (
	"errors"
	"path/filepath"
	"testing"

	"granary/core/rt"
)

// Each case imitates a bug that would discard a commit which is only in the log. The assertion must be reported, and
// the commit must survive a crash.
func TestAssertionsProtectLog(t *testing.T) {
	closeStore := func(e *commitEngine) error { return (*Store)(e).Close() }
	for _, c := range []struct {
		name            string
		skipsCheckpoint bool // the commit's segment is sealed, but never applied
		discard         func(*commitEngine) error
	}{
		{name: "next checkpoint", skipsCheckpoint: true, discard: (*commitEngine).checkpointAndWait},
		{name: "last checkpoint", skipsCheckpoint: true, discard: closeStore},
		{name: "removal of a sealed segment", skipsCheckpoint: true, discard: (*commitEngine).removeLog},
		{name: "removal of the current segment", discard: (*commitEngine).removeLog},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, env := open(t, filepath.Join(t.TempDir(), "kv"), fast())
			if err := put(s, "acknowledged", "1"); err != nil {
				t.Fatal(err)
			}
			want := keys(s)
			if c.skipsCheckpoint {
				(*commitEngine)(s).sealSegment()
			}

			err := c.discard((*commitEngine)(s))
			if !errors.Is(err, rt.ErrAssertion) || env.AssertionFailures() != 1 {
				t.Errorf("got the error %v and %d failed assertions, want one", err, env.AssertionFailures())
			}
			recovered, _ := open(t, copyStore(t, s.path), fast())
			if got := keys(recovered); got != want {
				t.Errorf("the keys after a crash are %q, want %q", got, want)
			}
		})
	}
}

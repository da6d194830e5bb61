package imap_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"granary/core/mail"
)

// PERMANENTFLAGS offers new keywords exactly while one fits, and a keyword that does not fit never costs a message.
func TestPermanentFlagsAtKeywordLimit(t *testing.T) {
	c := newCluster(t)
	c.do(t, func(ctx context.Context) {
		a, keywords := c.login(ctx, 0), ""
		for i := range mail.KeywordsMax - 1 {
			keywords += fmt.Sprintf(" k%03d", i)
		}
		a.ask(`APPEND INBOX (\Seen` + keywords + ") " + literal("one"))
		const open, full = ` \*)] Flags are kept.`, ` k254 last)] No more keywords fit.`
		for _, step := range [][2]string{
			{"SELECT INBOX", open},
			{"STORE 1 +FLAGS.SILENT (last)", full},
			{"SELECT INBOX", full},
			{"STORE 1 +FLAGS.SILENT (more)", "t NO [LIMIT]"},
			{"APPEND INBOX (more last) " + literal("two"), "t OK [APPENDUID"},
			{"FETCH 2 FLAGS", "* 2 FETCH (FLAGS (last))"},
			{"STORE 1 -FLAGS.SILENT (k000)", open},
			{"STORE 2 +FLAGS (more)", "* 2 FETCH (FLAGS (last more))"},
		} {
			if got := a.ask(step[0]); !strings.Contains(got, step[1]) {
				t.Errorf("%s: the responses end with %q, and lack %q", step[0], got[max(0, len(got)-300):], step[1])
			}
		}
	})
}

package raftlog

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestLocks applies entries, some of them twice. Each answer is "request: holder".
func TestLocks(t *testing.T) {
	l := newLockTable()
	for _, step := range []struct {
		name string
		c    command
		want string
	}{
		{name: "free", c: command{ID: 2, Verb: tryLock}, want: "2: 2"},
		{name: "held, and the client does not wait", c: command{ID: 4, Verb: tryLock}, want: "4: 0"},
		{name: "held, and the client waits", c: command{ID: 6, Verb: lock}, want: ""},
		{name: "the next one waits", c: command{ID: 8, Verb: lock}, want: ""},
		{name: "the holder asks again", c: command{ID: 2, Verb: tryLock}, want: "2: 2"},
		{name: "one that waits asks again", c: command{ID: 6, Verb: lock}, want: ""},
		{name: "freed", c: command{ID: 10, Verb: unlock, Holder: 2}, want: "6: 6 10: 0"},
		{name: "freed again", c: command{ID: 10, Verb: unlock, Holder: 2}, want: "10: 0"},
		{name: "an old attempt takes no lock", c: command{ID: 2, Verb: tryLock}, want: "2: 2"},
		{name: "an old refusal stays", c: command{ID: 4, Verb: tryLock}, want: "4: 0"},
		{name: "freed by the second", c: command{ID: 12, Verb: unlock, Holder: 6}, want: "8: 8 12: 0"},
		{name: "freed by the last", c: command{ID: 14, Verb: unlock, Holder: 8}, want: "14: 0"},
		{name: "free once more", c: command{ID: 16, Verb: lock}, want: "16: 16"},
	} {
		var got []string
		l.apply(step.c, func(id uint64, a *response) { got = append(got, fmt.Sprintf("%d: %d", id, a.Holder)) })
		if d := cmp.Diff(step.want, strings.Join(got, " ")); d != "" {
			t.Errorf("%s (-want +got):\n%s", step.name, d)
		}
	}
}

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
		{"free", command{ID: 2, Verb: tryLock}, "2: 2"},
		{"held, and the client does not wait", command{ID: 4, Verb: tryLock}, "4: 0"},
		{"held, and the client waits", command{ID: 6, Verb: lock}, ""},
		{"the next one waits", command{ID: 8, Verb: lock}, ""},
		{"the holder asks again", command{ID: 2, Verb: tryLock}, "2: 2"},
		{"one that waits asks again", command{ID: 6, Verb: lock}, ""},
		{"freed", command{ID: 10, Verb: unlock, Holder: 2}, "6: 6 10: 0"},
		{"freed again", command{ID: 10, Verb: unlock, Holder: 2}, "10: 0"},
		{"an old attempt takes no lock", command{ID: 2, Verb: tryLock}, "2: 2"},
		{"an old refusal stays", command{ID: 4, Verb: tryLock}, "4: 0"},
		{"freed by the second", command{ID: 12, Verb: unlock, Holder: 6}, "8: 8 12: 0"},
		{"freed by the last", command{ID: 14, Verb: unlock, Holder: 8}, "14: 0"},
		{"free once more", command{ID: 16, Verb: lock}, "16: 16"},
	} {
		var got []string
		l.apply(step.c, func(id uint64, a *response) { got = append(got, fmt.Sprintf("%d: %d", id, a.Holder)) })
		if d := cmp.Diff(step.want, strings.Join(got, " ")); d != "" {
			t.Errorf("%s (-want +got):\n%s", step.name, d)
		}
	}
}

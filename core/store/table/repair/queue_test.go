package repair

import (
	"context"
	"testing"

	"granary/core/lib/codec"
	"granary/core/rt"
	"granary/core/store/table/replica"
)

// interruptingEnv runs a function in place of logging an error. In production, other tasks run while a line is written.
type interruptingEnv struct {
	rt.Env
	onError func()
}

func (e interruptingEnv) Error(string, ...any) { e.onError() }

// The status warns about the rows that the job has left to do, so that number must equal the length of the queue, even
// if another task changes the queue while a row is being added.
func TestProgressMatchesQueueDespiteConcurrentChange(t *testing.T) {
	first, second := []byte("first"), []byte("second")
	for _, test := range []struct {
		name      string
		interrupt func(*UnreadableQueue)
		want      int64
	}{
		{"the row is found lost", func(q *UnreadableQueue) { q.finishAttempt(first, replica.Lost, nil) }, 0},
		{"another row is added", func(q *UnreadableQueue) { q.Add(second, codec.ErrCorrupt) }, 2},
	} {
		n := newCluster(t, 1).nodes[0]
		n.Do(func(context.Context) {
			q := n.Unreadable
			q.env = interruptingEnv{n.Env, func() { test.interrupt(q) }}
			q.Add(first, codec.ErrCorrupt)
			if s := q.job.State(); s.Total-s.Done != test.want {
				t.Errorf("%s: the job has %d rows left, want %d", test.name, s.Total-s.Done, test.want)
			}
		})
	}
}

package table

import (
	"context"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/store/table/replica"
)

const (
	// markInterval is the pause between two messages with the marks of one partition key.
	markInterval = 50 * time.Millisecond
	// marksPerMessageMax keeps a message below the limit of a call, even if the keys are long.
	marksPerMessageMax = 1000
)

// markQueue collects the marks of the writes that a replica has missed. Without it, a replica that is offline or
// overloaded would cost the others a message and a commit for each write. It is safe for concurrent use.
type markQueue struct {
	lock rt.Locker
	// waiting has an entry for each partition key for which a task is sending marks.
	waiting map[string][]replica.Mark
}

// add sends marks at once, or with the next message if their partition key has just had one.
func (q *markQueue) add(t *Tables, pk []byte, marks []replica.Mark) {
	q.lock.Lock()
	waiting, isSending := q.waiting[string(pk)]
	q.waiting[string(pk)] = append(waiting, marks...)
	q.lock.Unlock()
	if isSending {
		return
	}

	t.group.Go("send marks", func(ctx context.Context) error {
		for marks := q.take(pk); len(marks) > 0; marks = q.take(pk) {
			for part := range slices.Chunk(marks, marksPerMessageMax) {
				if round := t.sendMarks(pk, part); round != nil {
					round.FinishInBackground(0)
				}
			}
			if t.env.Sleep(ctx, markInterval) != nil {
				break
			}
		}
		return nil
	})
}

// take returns the waiting marks of a partition key. If there are none, the caller stops sending for that key.
func (q *markQueue) take(pk []byte) []replica.Mark {
	q.lock.Lock()
	defer q.lock.Unlock()
	marks := q.waiting[string(pk)]
	if len(marks) == 0 {
		delete(q.waiting, string(pk))
	} else {
		q.waiting[string(pk)] = nil
	}
	return marks
}

package crash

import (
	"strings"
	"testing"
	"time"

	"granary/sim/check"
)

// write records an acknowledged put.
func (r *historyRecorder) write(key string) check.ValueID {
	v := check.ValueID(r.newContentID())
	r.endOp(r.beginOp(check.Op{Kind: check.Put, Key: key, Value: v, Size: 20}), check.OK, nil)
	return v
}

// read records a read of a value, of nothing if it is 0.
func (r *historyRecorder) read(key string, v check.ValueID) {
	r.endOp(r.beginOp(check.Op{Kind: check.Get, Key: key, Size: -1}), check.OK, func(op *check.Op) {
		op.Value, op.Absent = v, v == 0
	})
}

// The recorder accepts correct histories, and reports objects that were lost, read stale or never read again.
func TestRecorderDetectsViolations(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir()) // for the pictures
	for _, c := range []struct {
		name string
		play func(l *historyRecorder) (since int64)
		want string // empty: passes
	}{
		{name: "honest", play: func(l *historyRecorder) int64 {
			v, since := l.write("k"), l.nextEvent()
			l.read("k", v)
			return since
		}, want: ""},
		{name: "unknown outcomes may have happened or not", play: func(l *historyRecorder) int64 {
			v := l.write("k")
			w := check.ValueID(l.newContentID())
			l.endOp(l.beginOp(check.Op{Kind: check.Put, Key: "k", Value: w, Size: 20}), check.Unknown, nil)
			since := l.nextEvent()
			l.read("k", v)
			l.read("k", w)
			return since
		}, want: ""},
		{name: "lost", play: func(l *historyRecorder) int64 {
			l.write("k")
			since := l.nextEvent()
			l.read("k", 0)
			return since
		}, want: "lost"},
		{name: "stale", play: func(l *historyRecorder) int64 {
			v := l.write("k")
			w, since := l.write("k"), l.nextEvent()
			l.read("k", w)
			l.read("k", v)
			return since
		}, want: "stale"},
		{name: "never read again", play: func(l *historyRecorder) int64 {
			l.read("k", l.write("k"))
			return l.nextEvent()
		}, want: "unreadable"},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := &historyRecorder{began: time.Now()}
			err := l.checkHistory(c.play(l))
			if c.want == "" && err != nil {
				t.Error(err)
			}
			if c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
				t.Errorf("judge: %v, want %q", err, c.want)
			}
		})
	}
}

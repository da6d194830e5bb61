package crash

import (
	"strings"
	"testing"

	"granary/bench/history"
	"granary/sim/check"
)

// write records an acknowledged put.
func recordWrite(r *history.Recorder, key string) check.ValueID {
	v := check.ValueID(r.NewContentID())
	r.EndOp(r.BeginOp(check.Op{Kind: check.Put, Key: key, Value: v, Size: 20}), check.OK, nil)
	return v
}

// read records a read of a value, of nothing if it is 0.
func recordRead(r *history.Recorder, key string, v check.ValueID) {
	r.EndOp(r.BeginOp(check.Op{Kind: check.Get, Key: key, Size: -1}), check.OK, func(op *check.Op) {
		op.Value, op.Absent = v, v == 0
	})
}

// The recorder accepts correct histories, and reports objects that were lost, read stale or never read again.
func TestRecorderDetectsViolations(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir()) // for the pictures
	for _, c := range []struct {
		name string
		play func(l *history.Recorder) (since int64)
		want string // empty: passes
	}{
		{
			name: "honest",
			play: func(l *history.Recorder) int64 {
				v, since := recordWrite(l, "k"), l.NextEvent()
				recordRead(l, "k", v)
				return since
			},
			want: "",
		},
		{
			name: "unknown outcomes may have happened or not",
			play: func(l *history.Recorder) int64 {
				v := recordWrite(l, "k")
				w := check.ValueID(l.NewContentID())
				l.EndOp(l.BeginOp(check.Op{Kind: check.Put, Key: "k", Value: w, Size: 20}), check.Unknown, nil)
				since := l.NextEvent()
				recordRead(l, "k", v)
				recordRead(l, "k", w)
				return since
			},
			want: "",
		},
		{
			name: "lost",
			play: func(l *history.Recorder) int64 {
				recordWrite(l, "k")
				since := l.NextEvent()
				recordRead(l, "k", 0)
				return since
			},
			want: "lost",
		},
		{
			name: "stale",
			play: func(l *history.Recorder) int64 {
				v := recordWrite(l, "k")
				w, since := recordWrite(l, "k"), l.NextEvent()
				recordRead(l, "k", w)
				recordRead(l, "k", v)
				return since
			},
			want: "stale",
		},
		{
			name: "never read again",
			play: func(l *history.Recorder) int64 {
				recordRead(l, "k", recordWrite(l, "k"))
				return l.NextEvent()
			},
			want: "unreadable",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := history.NewRecorder()
			err := checkHistory(l, c.play(l))
			if c.want == "" && err != nil {
				t.Error(err)
			}
			if c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
				t.Errorf("judge: %v, want %q", err, c.want)
			}
		})
	}
}

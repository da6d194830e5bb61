package pack

import (
	"context"
	"slices"
	"testing"
)

func TestElevatorOrder(t *testing.T) {
	const mib = 1 << 20 / PageSize
	for name, tt := range map[string]struct{ arrivals, want []int64 }{ // positions in MiB
		"ascending, and then from the lowest": {[]int64{50, 90, 10, 70, 30}, []int64{50, 70, 90, 10, 30}},
		"a run alone is not interrupted":      {[]int64{0, 5, 4, 3, 2, 1, 6}, []int64{0, 1, 2, 3, 4, 5, 6}},
		"a read after a run":                  {[]int64{0, 1, 2, 3, 4, 5, 99}, []int64{0, 1, 2, 3, 99, 4, 5}},
		"a read before a run":                 {[]int64{10, 11, 12, 13, 14, 15, 0}, []int64{10, 11, 12, 13, 0, 14, 15}},
		"a gap does not interrupt a run":      {[]int64{0, 1, 2, 3, 4, 12, 13}, []int64{0, 1, 2, 3, 4, 12, 13}},
		"a read before a run with gaps":       {[]int64{10, 14, 18, 22, 26, 0}, []int64{10, 14, 18, 22, 0, 26}},
	} {
		var e elevator
		var turns []*turn
		for _, at := range tt.arrivals {
			turns = append(turns, e.enqueue(at*mib, mib))
		}
		var got []int64
		for range turns {
			for _, turn := range turns {
				if len(turn.admitted) > 0 {
					<-turn.admitted
					got = append(got, turn.from/mib)
				}
			}
			e.leave()
		}
		if !slices.Equal(got, tt.want) || e.isBusy {
			t.Errorf("%s: the order is %v, want %v", name, got, tt.want)
		}
	}
}

func TestElevatorSkipsCancelledReads(t *testing.T) {
	var e elevator
	e.enqueue(0, 1)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := e.enter(ctx, 1, 1)
	e.leave()
	if err == nil || e.isBusy {
		t.Errorf("error %v, busy: %t", err, e.isBusy)
	}
}

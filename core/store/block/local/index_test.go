package local

import (
	"context"
	"encoding/binary"
	"errors"
	"testing"

	"granary/core/lib/kv"
	"granary/core/lib/kv/memkv"
	"granary/sim/sched"
)

func TestCountSpansTransactions(t *testing.T) {
	inSim(t, func(ctx context.Context, env *sched.Env) {
		store := memkv.Open(env, memkv.NewDiskImage(), memkv.Options{})
		keyAt := func(i int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(i)) }
		writeErr := store.Update(ctx, func(w kv.Writer) error {
			for i := range int64(countMax + 2) {
				w.Put(keyAt(i), []byte{1})
			}
			return nil
		})
		for _, want := range []int64{countMax - 1, countMax, countMax + 1} {
			got, err := countKeys(store, keyAt(0), keyAt(want), nil)
			if err = errors.Join(writeErr, err); got != want || err != nil {
				t.Errorf("counted %d of %d records: %v", got, want, err)
			}
		}

		stopping, stop := env.WithCancel(ctx)
		got, err := countKeysUntil(stopping.Err, store, keyAt(0), nil, func(_, _ []byte) bool { stop(); return true })
		if got != countMax || !errors.Is(err, context.Canceled) {
			t.Errorf("a canceled scan counted %d records, want one transaction of %d; error: %v", got, countMax, err)
		}
	})
}

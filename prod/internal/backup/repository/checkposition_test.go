package repository

import (
	"context"
	"testing"
)

func TestInterruptedCheckContinues(t *testing.T) {
	m := newMemory()
	m.backUp(files{"b/a": noise(100 << 10)})
	m.advance(day)
	whole, data := must(m.open().Check(ctx, nil)).Bytes, int64(m.totalSize("p"))
	interrupt := func() {
		interruptible, cancel := context.WithCancel(ctx)
		defer cancel()
		packs := 0
		_, err := m.open().Check(interruptible, func(int64, int64) {
			m.advance(checkPositionInterval)
			if packs++; packs == 2 {
				cancel()
			}
		})
		wantError(t, err, context.Canceled)
	}

	interrupt()
	copied := m.clone().open()
	copied.location = "elsewhere"
	for i, r := range []*Repository{m.open(), m.open(), copied} {
		if read := must(r.Check(ctx, nil)).Bytes; (read <= whole-data) != (i == 0) {
			t.Errorf("check %d has read %d of %d bytes", i, read, whole)
		}
	}

	m.flip(m.names("p")[0], 100)
	interrupt()
	wantError(t, errorOf(m.open().Check(ctx, nil)), ErrDamaged)
}

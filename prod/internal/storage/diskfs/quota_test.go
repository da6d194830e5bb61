package diskfs

import (
	"errors"
	"syscall"
	"testing"

	"granary/core/store/block"
	"granary/prod/internal/system/durable"
)

// A refusal makes the disk full, but not failed, until Maintain finds room.
func TestRefusalMakesDiskFull(t *testing.T) {
	for _, packs := range []bool{false, true} {
		m, ctx := newMachine(t), t.Context()
		m.usePacks(packs)
		_, d, stop := m.open()
		defer stop()
		mustSucceed(t, d.Write(ctx, block.Hash{1}, nil))
		lift := durable.Intercept(func(durable.Op, func() error) error { return syscall.EDQUOT })
		refused := d.Write(ctx, block.Hash{2}, nil)
		lift()

		_, spoolErr := d.Spool()
		for i, err := range []error{refused, spoolErr, d.Write(ctx, block.Hash{3}, nil)} {
			if !errors.Is(err, block.ErrDiskFull) {
				t.Errorf("packs %t: write %d returned %v", packs, i, err)
			}
		}
		if usage, err := d.Usage(ctx); err != nil || usage.Free != 0 {
			t.Errorf("packs %t: usage %+v, %v", packs, usage, err)
		}
		mustSucceed(t, d.Maintain(ctx))
		mustSucceed(t, d.Write(ctx, block.Hash{2}, nil))
	}
}

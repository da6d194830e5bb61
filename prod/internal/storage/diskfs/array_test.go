package diskfs

import (
	"fmt"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/block/array"
	"granary/core/store/block/disktest"
	"granary/core/store/block/local"
	"granary/prod/internal/system/sched"
	"granary/sim/testtier"
)

// An array of several disks passes the conformance tests of a single disk.
func TestArrayConformance(t *testing.T) {
	testtier.SkipSlow(t)
	disktest.Run(t, func(t *testing.T) disktest.DiskHarness {
		var machines []*machine
		for range 3 {
			m := newMachine(t)
			m.opts.NoSync = true // TestConformance checks the syncs of one disk
			machines = append(machines, m)
		}
		return disktest.DiskHarness{
			Run: func(f disktest.DiskTask) {
				env := sched.New(rt.NodeID{1}, sched.Options{})
				var parts []local.MemberDisk
				for i, m := range machines {
					d, err := Open(env, m.opts)
					if err != nil {
						t.Fatal(err)
					}
					defer d.Close()
					m.opts.ID = d.ID()
					parts = append(parts, local.MemberDisk{
						ID:     fmt.Sprint(i),
						Name:   m.opts.Root,
						Disk:   d,
						Weight: int64(i + 1),
					})
				}
				a, err := array.New(env, parts)
				if err != nil {
					t.Fatal(err)
				}
				f(env.Background(), env, a)
				if !env.Stop(time.Minute) {
					t.Error("tasks did not end")
				}
			},
			Fill: func() {
				for _, m := range machines {
					m.opts.Reserve = 1 << 62
				}
			},
		}
	})
}

package campaign

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"

	"granary/core/store/identity"
	"granary/sim/check"
	"granary/sim/internal/workload"
	"granary/sim/wire"
	"granary/sim/world"
)

const (
	// smallDisksStream is the random stream of drawSmallDisks.
	smallDisksStream = 57
	// fillerPrefix is the key prefix of the objects that fill the disks.
	fillerPrefix = "/" + fillerBucket + "/"
	fillerBucket = "filler"
	// fillerSize is the size of a filler object, and the largest object that the clients of such a plan write.
	fillerSize = 256 << 10
)

// SmallDisks makes the nodes run out of space while faults are injected. Filler objects take up most of the
// capacity before the clients start, and are deleted after healing. The zero value means ample space.
type SmallDisks struct {
	Capacity int64 `json:"capacity"` // of each node, in bytes
	Free     int64 `json:"free"`     // bytes that the filler leaves on the fullest node

	// The plans of the space topic have the following fields instead. Their disks differ, and only an owner who follows
	// the advice of the status makes room.
	Disks      map[string]world.DiskSize `json:"disks,omitempty"`
	Capacities map[string]uint64         `json:"capacities,omitempty"`
	Spares     []string                  `json:"spares,omitempty"`
	Steps      []SpaceStep               `json:"steps,omitempty"`
	// Preferences lists the remedies, of which the owner takes the first that is offered. Without any, the owner
	// chooses anew each time.
	Preferences []string `json:"preferences,omitempty"`
}

func (d SmallDisks) applyTo(w *world.Options) {
	w.Capacity = cmp.Or(uint64(d.Capacity), w.Capacity)
	if len(d.Disks) > 0 {
		w.DiskSizes = d.Disks
		w.Capacities = d.Capacities
		w.Spares = d.Spares
		w.BlockSize, w.Partitions = spaceBlockSize, spacePartitions
	}
}

// filler records the objects that fill the disks. Their keys are the numbers below count.
type filler struct {
	key   identity.Key
	count int
}

// drawSmallDisks gives small disks to an eighth of the plans. It leaves out homes, whose uplinks make the filler
// expensive, and plans without faults, in which no request may fail.
func (p *Plan) drawSmallDisks(r *rand.Rand, o Options) {
	if drawn := r.IntN(8) == 0 && len(p.Config.Homes) == 0 && len(p.Faults) > 0; !drawn && !o.SmallDisks {
		return
	}
	p.Ops = slices.DeleteFunc(p.Ops, func(op workload.Op) bool { return op.Size > fillerSize || op.Parts > 1 })

	// Without the filler, half of a node must hold everything that the clients write, and its metadata.
	written := int64(0)
	for _, op := range slices.Concat(p.Ops, p.Versions, p.Expiring) {
		written += op.Size
	}
	p.Config.SmallDisks = SmallDisks{Capacity: 2 * (written + 1<<20), Free: r.Int64N(written/4 + 10_000)}
}

// fillDisks writes filler objects until the fullest node has only the planned free space.
func (sim *simulation) fillDisks() (err error) {
	disks := sim.plan.Config.SmallDisks
	if disks.Capacity == 0 {
		return nil
	}
	if sim.filler.key, err = sim.w.MakeBucket(fillerBucket); err != nil {
		return err
	}
	for ; sim.filler.count < int(8*disks.Capacity/fillerSize); sim.filler.count++ {
		size := min(fillerSize, disks.Capacity-disks.Free-sim.w.UsedBytesMax())
		if size <= 0 {
			break
		}
		// Buggify can fail a request even now. The next one makes up for it.
		req := world.RandomUpload(fmt.Sprint(fillerPrefix, sim.filler.count), size)
		if _, err := sim.w.SendS3(0, sim.filler.key, req); err != nil {
			return err
		}
	}
	return nil
}

// emptyDisks checks that the healed cluster lets the filler be deleted, frees its space, and accepts uploads again.
func (sim *simulation) emptyDisks() error {
	capacity := sim.plan.Config.SmallDisks.Capacity
	if capacity == 0 {
		return nil
	}
	sim.w.Env.Sometimes("a full node was emptied", sim.w.UsedBytesMax() >= capacity)
	expect := func(want, i int, req wire.Request) error {
		status, err := sim.w.SendS3(i%len(sim.w.Machines), sim.filler.key, req)
		if err == nil && status != want {
			err = fmt.Errorf("%s %s: status %d, want %d", req.Method, req.Target, status, want)
		}
		return err
	}
	for i := range sim.filler.count {
		req := wire.Request{Method: "DELETE", Target: fmt.Sprint(fillerPrefix, i)}
		if err := expect(http.StatusNoContent, i, req); err != nil {
			return err
		}
	}

	err := sim.pollUntilClean(func() ([]check.Violation, error) {
		if used := sim.w.UsedBytesMax(); used > capacity/2 {
			return []check.Violation{{
				Kind: check.Leaked,
				Op:   -1,
				By:   -1,
				Text: fmt.Sprintf("a node still uses %d of %d bytes without the filler", used, capacity),
			}}, nil
		}
		return nil, nil
	})
	if err == nil {
		err = sim.w.Sched.Run(propagationTime)
	}
	if err != nil {
		return err
	}
	return expect(http.StatusOK, sim.filler.count, world.RandomUpload(fillerPrefix+"last", fillerSize))
}

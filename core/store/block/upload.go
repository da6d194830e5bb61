package block

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/rt"
)

const (
	// smallBlockMax is the size, in bytes, up to which a block is always sent to all replicas immediately.
	smallBlockMax = 64 << 10
	// exploreAfter is the number of blocks after which an upload tries a replica whose rate is unknown.
	exploreAfter = 4
	// rttSpread is the additional round-trip time, beyond twice that of the nearest remote replica, that an
	// upload accepts in order to alternate between zones.
	rttSpread = 10 * time.Millisecond
)

// UploadOptions describes an object or part whose blocks are about to be written.
type UploadOptions struct {
	// SingleBlock is set if the content fits in one block. Such a block is sent to all replicas directly,
	// which has the lowest latency, unless the uplink is congested.
	SingleBlock bool
	// Deduplicate allows blocks that the bucket already holds not to be sent again. The time saved reveals that
	// the content exists, so the caller must be allowed to read the whole bucket.
	Deduplicate bool
}

// Upload writes the blocks of one object or part. On a slow uplink it sends them to the same remote zone,
// which forwards them to the remaining replicas. It needs no cleanup.
type Upload struct {
	s    *Store
	opts UploadOptions

	lock   rt.Locker
	zone   layout.ZoneName // the zone that receives the blocks
	routed int             // number of blocks for which a zone has been chosen
}

// NewUpload starts an upload.
func (s *Store) NewUpload(opts UploadOptions) *Upload {
	return &Upload{s: s, opts: opts, lock: s.env.NewLock()}
}

// AdmittedBlock is a block that may be sent now. Its Put method must be called exactly once.
type AdmittedBlock struct {
	upload    *Upload
	hash      Hash
	buf       *Buffer
	ref       Ref
	duplicate bool        // the bucket already holds the block
	slot      *windowSlot // nil if the block does not count against the uplink's window
}

// Admit waits until the uplink has capacity for block h, whose content is in buf. Uploads are admitted in turn,
// so a caller that reads its next block only after Admit returns passes the backpressure evenly to its
// client. It does not wait on a fast link.
//
// Errors: the context's error; errors of the metadata store.
func (u *Upload) Admit(ctx context.Context, h Hash, buf *Buffer, ref Ref) (*AdmittedBlock, error) {
	b := &AdmittedBlock{upload: u, hash: h, buf: buf, ref: ref}
	var err error
	if u.opts.Deduplicate {
		if b.duplicate, err = u.s.isInBucket(ctx, h, ref.Bucket); b.duplicate || err != nil {
			return b, err
		}
	}
	return b, b.acquireSlot(ctx)
}

// acquireSlot waits for space in the uplink's window, unless the block is small or has no remote replica.
func (b *AdmittedBlock) acquireSlot(ctx context.Context) error {
	s := b.upload.s
	if len(b.buf.Data) <= smallBlockMax && !s.env.Buggify("block: small blocks are forwarded", 0.9) {
		return nil
	}
	view, err := s.topology.View(layout.PrefixOf(b.hash[:]))
	if err == nil && slices.ContainsFunc(view.Targets(), s.isRemote) {
		b.slot, err = s.uplink.acquire(ctx, int64(len(b.buf.Data)))
	}
	return err
}

// Put stores the block and its reference, with the contract of [Store.Put].
func (b *AdmittedBlock) Put(ctx context.Context, pending func(PendingBlock)) error {
	s := b.upload.s
	defer func() {
		if b.slot != nil {
			s.uplink.resize(b.slot, 0)
		}
	}()
	row, err := s.newRefRow(ctx, b.ref)
	if err != nil {
		return err
	}
	c := replicatedWrite{hash: b.hash, owner: b.ref.Owner, row: row, coded: b.ref.Coded, pending: pending}
	if b.duplicate {
		if done, err := b.putReference(ctx, c); done {
			return err
		}
		if err := b.acquireSlot(ctx); err != nil {
			return err
		}
	}
	if c.coded && !b.upload.opts.SingleBlock { // a single block is sent as copies, which saves a round trip
		var done bool
		if c.raw, done, err = b.putFragments(ctx, c); done {
			return err
		}
	}
	if c.raw == nil {
		if c.raw, err = s.codecs.encodeStored(ctx, b.buf); err != nil {
			return err
		}
	}
	if c.buf, c.slot = b.buf, b.slot; b.slot != nil {
		s.uplink.resize(b.slot, int64(len(c.raw)))
		if (b.slot.waited || !b.upload.opts.SingleBlock) && s.uplink.isLimited() {
			c.upload = b.upload
		}
	}
	return s.writeToReplicas(ctx, &c)
}

// putReference tries to store only the reference of a block that the bucket already holds. done is false if
// too few replicas verified their copies, so that the block must be sent after all.
func (b *AdmittedBlock) putReference(ctx context.Context, c replicatedWrite) (done bool, err error) {
	s := b.upload.s
	c.hasFallback = true
	if err = s.writeToReplicas(ctx, &c); err == nil {
		s.env.Sometimes("a block that the bucket holds was not sent", true)
		s.env.Count("block_deduplicated_bytes_total", float64(len(b.buf.Data)))
	}
	done = err == nil || ctx.Err() != nil || errors.Is(err, ErrReferenceDeleted)
	s.env.Sometimes("a block that the bucket holds was sent again", !done)
	return done, err
}

// route reorders replicas, which are sorted by distance, so that the first direct of them form a write quorum
// with as few remote replicas as possible. forwarder is the index of the remote replica that is to forward the
// block to the others. If nothing is forwarded, direct is the number of replicas and forwarder is -1.
func (u *Upload) route(view migration.View, replicas []rt.NodeID) (ordered []rt.NodeID, direct, forwarder int) {
	s := u.s
	var near, remote, offline []rt.NodeID
	for _, id := range replicas {
		switch {
		case !s.topology.SameZone(id) && !s.endpoint.Connected(id):
			offline = append(offline, id)
		case s.isRemote(id):
			remote = append(remote, id)
		default:
			near = append(near, id)
		}
	}
	isNear := func(id rt.NodeID) bool { return slices.Contains(near, id) }
	if len(view.Live) > 1 || len(remote) < 2 || view.Live[0].HasWriteQuorum(isNear) {
		return replicas, len(replicas), -1
	}
	first := u.chooseForwarder(remote)
	others := slices.DeleteFunc(remote, func(id rt.NodeID) bool { return id == first })
	ordered = slices.Concat(near, []rt.NodeID{first}, others, offline)
	for direct = len(near) + 1; direct < len(near)+1+len(others); direct++ {
		if view.Live[0].HasWriteQuorum(func(id rt.NodeID) bool { return slices.Contains(ordered[:direct], id) }) {
			return ordered, direct, len(near)
		}
	}
	return replicas, len(replicas), -1
}

// chooseForwarder selects one of the remote replicas, which are sorted by distance. Successive uploads
// alternate between zones so that all uplinks share the forwarding. An upload stays with its zone, because a
// speculative commit needs its last blocks in one zone, unless another zone is much faster.
func (u *Upload) chooseForwarder(remote []rt.NodeID) rt.NodeID {
	s := u.s
	u.lock.Lock()
	explore := u.routed >= exploreAfter
	u.lock.Unlock()
	usable := s.dropSlowReplicas(remote, explore)
	nearest, _ := s.endpoint.RTT(usable[0])
	zones := make([]layout.ZoneName, len(usable))
	var rotation []layout.ZoneName
	for i, id := range usable {
		zones[i] = s.topology.Zone(id)
		if rtt, _ := s.endpoint.RTT(id); i == 0 || rtt.Least <= 2*nearest.Least+rttSpread {
			rotation = append(rotation, zones[i])
		}
	}
	slices.Sort(rotation)
	u.lock.Lock()
	defer u.lock.Unlock()
	if !slices.Contains(zones, u.zone) {
		u.zone = rotation[s.uploadTurn.Add(1)%uint64(len(rotation))]
	}
	u.routed++
	return usable[slices.Index(zones, u.zone)]
}

// dropSlowReplicas returns the replicas that have not failed recently and are at least half as fast as the
// fastest, or all replicas if there are none. If explore is set, an unknown rate counts as fast.
func (s *Store) dropSlowReplicas(replicas []rt.NodeID, explore bool) (usable []rt.NodeID) {
	rates, best := make([]replicaRate, len(replicas)), int64(0)
	for i, id := range replicas {
		if rates[i] = s.uplink.rateOf(id); explore && !rates[i].failed {
			rates[i].rate = cmp.Or(rates[i].rate, slowRate)
		}
		best = max(best, rates[i].rate)
	}
	for i, r := range rates {
		if !r.failed && (r.rate == 0 || 2*r.rate >= best) {
			usable = append(usable, replicas[i])
		}
	}
	if len(usable) == 0 {
		return replicas
	}
	return usable
}

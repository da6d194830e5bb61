package membership

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/zeebo/blake3"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

const (
	// gossipInterval is the mean interval between gossip exchanges with a random member.
	gossipInterval = 2 * time.Second
	// gossipTimeout is the timeout for one gossip exchange.
	gossipTimeout = 5 * time.Second
	// gossipIntervalMin is the minimum interval between exchanges, however often peers announce newer
	// layouts.
	gossipIntervalMin = 100 * time.Millisecond
	// broadcastsMax limits the number of concurrent exchanges started by document updates. Periodic gossip
	// reaches the remaining members.
	broadcastsMax = 64
)

// gossipRequest starts a gossip exchange. The document is pre-encoded, so that encoding happens once per
// change and not once per member.
type gossipRequest struct {
	Digest  [32]byte        `cbor:"1,keyasint"`
	Doc     cbor.RawMessage `cbor:"2,keyasint,omitempty"`
	Version string          `cbor:"3,keyasint,omitempty"` // caller's program version
	// Refused is set if the callee rejected one of the caller's requests because of an outdated layout.
	Refused bool `cbor:"4,keyasint,omitempty"`
	// Checked is the nonce of the caller's incarnation, if the caller has already checked the callee's
	// last-heard record of that incarnation.
	Checked uint64 `cbor:"5,keyasint,omitempty"`
}

type gossipResponse struct {
	Doc       cbor.RawMessage  `cbor:"1,keyasint,omitempty"` // omitted if the digests match
	Wall      int64            `cbor:"2,keyasint"`           // responder's wall clock, in Unix milliseconds
	Stamp     hlc.Stamp        `cbor:"3,keyasint"`           // responder's hlc.Clock.Reached
	LastHeard *peerStoreRecord `cbor:"4,keyasint,omitempty"` // responder's record of the caller's store
	// Compliance is the responder's compliance clock.
	Compliance time.Duration `cbor:"5,keyasint,omitempty"`
	Version    string        `cbor:"6,keyasint,omitempty"` // responder's program version
	// Accepted and Confirmed are the responder's hlc.Dates, or zero while those are not current.
	Accepted  hlc.Stamp `cbor:"7,keyasint,omitempty"`
	Confirmed hlc.Stamp `cbor:"8,keyasint,omitempty"`
}

// methodGossip is sent between any two members. It compares their cluster documents by digest, merges them if
// they differ, and returns clock readings.
var methodGossip = rpc.NewMethod[gossipRequest, gossipResponse]("cluster.gossip", rpc.Meta)

// encodedDocument is a document in its storage and wire encoding, with its digest.
type encodedDocument struct {
	raw    cbor.RawMessage
	digest [32]byte
}

func encodeDocument(d document) encodedDocument {
	raw, err := codec.Marshal(d)
	if err != nil {
		rt.Break("cluster document cannot be encoded: %v", err)
	}
	return encodedDocument{raw, blake3.Sum256(raw)}
}

// handleGossip merges the caller's document and responds with this node's document if the two still differ.
func (c *Cluster) handleGossip(ctx context.Context, from rt.NodeID, req *gossipRequest) (*gossipResponse, error) {
	c.recordProgramVersion(from, req.Version)
	if req.Refused {
		if err := c.awaitDocumentCommit(ctx); err != nil {
			return nil, err
		}
	}

	if _, cache := c.snapshot(); len(req.Doc) > 0 && cache.digest != req.Digest {
		changed, err := c.mergeEncodedDocument(ctx, from, req.Doc)
		if err != nil {
			return nil, err
		}
		if changed {
			c.env.Sometimes("cluster document merged", true)
		}
	}

	resp := &gossipResponse{
		Wall:       c.env.Wall().UnixMilli(),
		Stamp:      c.clock.Reached(),
		LastHeard:  c.peerStoreRecordOf(from),
		Compliance: c.ComplianceTime(),
		Version:    c.program.Version,
	}
	// While the record describes the same incarnation, only its Seq changes, which is no evidence against that
	// incarnation. The record and its signatures would be most of the response.
	if m := resp.LastHeard; m != nil && req.Checked != 0 && m.Nonce == req.Checked {
		resp.LastHeard = nil
	}
	if dates, current := c.clock.Dates(); current {
		resp.Accepted, resp.Confirmed = dates.Accepted, dates.Confirmed
	}
	if _, cache := c.snapshot(); cache.digest != req.Digest {
		resp.Doc = cache.raw
	}
	return resp, nil
}

// gossipWith reconciles this node's document with a peer's by push-pull gossip. If full is true, the first
// message carries the whole document instead of only its digest.
func (c *Cluster) gossipWith(ctx context.Context, peer rt.NodeID, full bool) error {
	_, cache := c.snapshot()
	req := &gossipRequest{Digest: cache.digest, Version: c.program.Version}
	if full {
		req.Doc = cache.raw
	}
	return c.sendGossip(ctx, peer, req)
}

// sendGossip sends req to a peer and merges the document in its response. If the documents still differ, it
// sends the merged document back.
func (c *Cluster) sendGossip(ctx context.Context, peer rt.NodeID, req *gossipRequest) error {
	ctx, cancel := c.endpoint.WithTimeout(ctx, gossipTimeout, peer)
	defer cancel()
	c.lock.Lock()
	req.Checked = c.incarnations.checked[peer]
	c.lock.Unlock()

	start := c.env.Now()
	resp, err := methodGossip.Call(ctx, c.endpoint, peer, req)
	if err != nil {
		return err
	}
	if err := c.onGossipResponse(ctx, peer, resp, c.env.Now()-start); err != nil || len(resp.Doc) == 0 {
		return err
	}

	_, cache := c.snapshot()
	if cache.digest == blake3.Sum256(resp.Doc) {
		return nil
	}

	_, err = methodGossip.Call(ctx, c.endpoint, peer,
		&gossipRequest{Digest: cache.digest, Doc: cache.raw, Version: c.program.Version})
	return err
}

// onGossipResponse processes the document, clock readings and last-heard record in a peer's gossip response.
// rtt is the round-trip time of the call.
func (c *Cluster) onGossipResponse(ctx context.Context, peer rt.NodeID, resp *gossipResponse, rtt time.Duration) error {
	c.recordProgramVersion(peer, resp.Version)
	c.onClockReading(peer, resp, rtt)
	if len(resp.Doc) > 0 {
		if _, err := c.mergeEncodedDocument(ctx, peer, resp.Doc); err != nil {
			return err
		}
	}
	return c.checkForRollback(ctx, peer, resp.LastHeard)
}

// runGossip periodically gossips with a random member until the node stops.
func (c *Cluster) runGossip(ctx context.Context) error {
	for {
		c.runPeriodicTasks(ctx)
		c.keepConnected()
		c.refreshClockReadings()
		c.gossipWithPendingWitnesses()
		if peer, ok := c.nextGossipPeer(); ok {
			if err := c.gossipWith(ctx, peer, false); err != nil {
				c.env.Debug("gossip failed", "peer", c.Describe(peer), "err", err)
			}
		}

		err := c.gossipWaker.ParkFor(ctx, rt.JitterOnTick(c.env, "cluster/gossip", gossipInterval))
		if err != nil && !errors.Is(err, rt.ErrTimeout) {
			return nil
		}
		if err == nil && c.env.Sleep(ctx, gossipIntervalMin) != nil {
			return nil
		}
	}
}

// keepConnected keeps connections to all other members open and records when each became unreachable.
func (c *Cluster) keepConnected() {
	doc, _ := c.snapshot()
	absent := map[rt.NodeID]time.Duration{}
	for _, id := range doc.memberIDs() {
		c.endpoint.Preconnect(id)
		if !c.isReachable(id) {
			absent[id] = c.env.Now()
		}
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	for id := range absent {
		if since, ok := c.unreachableSince[id]; ok {
			absent[id] = since
		}
	}
	c.unreachableSince = absent
}

// onNewerLayout records that a peer has a newer layout and wakes the gossip loop to fetch it.
func (c *Cluster) onNewerLayout(from rt.NodeID, version uint64) {
	c.lock.Lock()
	newer := version > c.doc.NewestNumber() && c.doc.isMember(from)
	if newer {
		c.newerPeer = from
	}
	c.lock.Unlock()
	if newer {
		c.gossipWaker.Unpark()
	}
}

// nextGossipPeer picks the member for the next gossip exchange: a peer known to have a newer layout, or else a
// random one.
func (c *Cluster) nextGossipPeer() (rt.NodeID, bool) {
	random := c.env.Rand("cluster/gossip")
	c.lock.Lock()
	defer c.lock.Unlock()
	ahead := c.newerPeer
	c.newerPeer = rt.NodeID{}
	if c.doc.isMember(ahead) {
		return ahead, true
	}

	// An exchange with a node that is gone takes a whole timeout. After the loss of most members, the survivors
	// would otherwise rarely talk to each other, and so be late to accept that loss.
	peers := slices.DeleteFunc(c.otherMembers(), func(id rt.NodeID) bool {
		m, _ := c.doc.Members.Get(id)
		_, absent := c.unreachableSince[id]
		return m.Progress.Lost && absent
	})
	if len(peers) == 0 {
		return rt.NodeID{}, false
	}
	return peers[random.IntN(len(peers))], true
}

// otherMembers returns all members except this node. The caller must hold c.lock.
func (c *Cluster) otherMembers() []rt.NodeID {
	self := c.env.Self()
	return slices.DeleteFunc(c.doc.memberIDs(), func(id rt.NodeID) bool { return id == self })
}

// broadcastDocument sends the document to every other member in the background.
func (c *Cluster) broadcastDocument() {
	if c.endpoint == nil {
		return
	}
	c.lock.Lock()
	peers := c.otherMembers()
	c.lock.Unlock()
	c.startGossip(peers, true)
}

// startGossip starts a background gossip exchange with each of the peers.
func (c *Cluster) startGossip(peers []rt.NodeID, full bool) {
	for _, id := range peers {
		if !c.broadcasts.TryAcquire(1) {
			return
		}
		c.group.Go("cluster exchange", func(ctx context.Context) error {
			defer c.broadcasts.Release(1)
			if err := c.gossipWith(ctx, id, full); err != nil {
				c.env.Debug("exchange failed", "peer", c.Describe(id), "err", err)
			}
			return nil
		})
	}
}

// FetchDocument fetches the cluster document from a node that rejected a request because of an outdated
// layout. node may be this node. The fetched document is at least as new as the guard that rejected the
// request.
func (c *Cluster) FetchDocument(ctx context.Context, node rt.NodeID) error {
	if node == c.env.Self() {
		return c.awaitDocumentCommit(ctx)
	}
	_, cache := c.snapshot()
	return c.sendGossip(ctx, node, &gossipRequest{Digest: cache.digest, Version: c.program.Version, Refused: true})
}

// awaitDocumentCommit waits for any document update in progress. An update's guard rejects requests as soon as its
// transaction commits, but its document becomes current only slightly later.
func (c *Cluster) awaitDocumentCommit(ctx context.Context) error {
	if err := c.writeMu.Lock(ctx); err != nil {
		return err
	}
	c.writeMu.Unlock()
	return nil
}

// OnChange registers f to be called after each change of the cluster document. It must be called before
// Start.
func (c *Cluster) OnChange(f func()) {
	c.lock.Lock()
	defer c.lock.Unlock()
	c.onChange = append(c.onChange, f)
}

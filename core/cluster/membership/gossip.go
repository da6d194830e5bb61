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
	raw := codec.MustMarshal(d)
	return encodedDocument{raw, blake3.Sum256(raw)}
}

// gossiper exchanges the cluster document with the other members. The exchanges also carry clock readings, last-heard
// records and program versions.
type gossiper struct {
	*localNode
	peers         *peerTracker
	clocks        *Clocks
	rollback      *RollbackDetector
	merge         func(ctx context.Context, from rt.NodeID, raw []byte) (changed bool, err error)
	recordVersion func(peer rt.NodeID, version string)

	broadcasts *rt.Semaphore // limits concurrent background gossip exchanges
	waker      rt.Waiter     // see wake

	// Guarded by docs.lock.
	newerPeer rt.NodeID // a peer that has a newer layout; zero if none is known
}

// handleGossip merges the caller's document and responds with this node's document if the two still differ.
func (g *gossiper) handleGossip(ctx context.Context, from rt.NodeID, req *gossipRequest) (*gossipResponse, error) {
	g.recordVersion(from, req.Version)
	if req.Refused {
		if err := g.docs.awaitCommit(ctx); err != nil {
			return nil, err
		}
	}

	if _, cache := g.docs.snapshot(); len(req.Doc) > 0 && cache.digest != req.Digest {
		changed, err := g.merge(ctx, from, req.Doc)
		if err != nil {
			return nil, err
		}
		if changed {
			g.env.Sometimes("cluster document merged", true)
		}
	}

	resp := &gossipResponse{
		Wall:       g.env.Wall().UnixMilli(),
		Stamp:      g.clock.Reached(),
		LastHeard:  g.rollback.peerStoreRecordOf(from),
		Compliance: g.clocks.ComplianceTime(),
		Version:    g.config.Program.Version,
	}
	// While the record describes the same incarnation, only its Seq changes, which is no evidence against that
	// incarnation. The record and its signatures would be most of the response.
	if m := resp.LastHeard; m != nil && req.Checked != 0 && m.Nonce == req.Checked {
		resp.LastHeard = nil
	}
	if dates, current := g.clock.Dates(); current {
		resp.Accepted, resp.Confirmed = dates.Accepted, dates.Confirmed
	}
	if _, cache := g.docs.snapshot(); cache.digest != req.Digest {
		resp.Doc = cache.raw
	}
	return resp, nil
}

// gossipWith reconciles this node's document with a peer's by push-pull gossip. If full is true, the first
// message carries the whole document instead of only its digest.
func (g *gossiper) gossipWith(ctx context.Context, peer rt.NodeID, full bool) error {
	_, cache := g.docs.snapshot()
	req := &gossipRequest{Digest: cache.digest, Version: g.config.Program.Version}
	if full {
		req.Doc = cache.raw
	}
	return g.sendGossip(ctx, peer, req)
}

// sendGossip sends req to a peer and merges the document in its response. If the documents still differ, it
// sends the merged document back.
func (g *gossiper) sendGossip(ctx context.Context, peer rt.NodeID, req *gossipRequest) error {
	ctx, cancel := g.endpoint.WithTimeout(ctx, gossipTimeout, peer)
	defer cancel()
	req.Checked = g.rollback.checkedNonce(peer)

	start := g.env.Now()
	resp, err := methodGossip.Call(ctx, g.endpoint, peer, req)
	if err != nil {
		return err
	}
	if err := g.onGossipResponse(ctx, peer, resp, g.env.Now()-start); err != nil || len(resp.Doc) == 0 {
		return err
	}

	_, cache := g.docs.snapshot()
	if cache.digest == blake3.Sum256(resp.Doc) {
		return nil
	}

	_, err = methodGossip.Call(ctx, g.endpoint, peer,
		&gossipRequest{Digest: cache.digest, Doc: cache.raw, Version: g.config.Program.Version})
	return err
}

// onGossipResponse processes the document, clock readings and last-heard record in a peer's gossip response.
// rtt is the round-trip time of the call.
func (g *gossiper) onGossipResponse(ctx context.Context, peer rt.NodeID, resp *gossipResponse,
	rtt time.Duration) error {
	g.recordVersion(peer, resp.Version)
	g.clocks.onClockReading(peer, resp, rtt)
	if len(resp.Doc) > 0 {
		if _, err := g.merge(ctx, peer, resp.Doc); err != nil {
			return err
		}
	}
	return g.rollback.checkForRollback(ctx, peer, resp.LastHeard)
}

// run periodically gossips with a random member until the node stops. It calls beginRound before each exchange.
func (g *gossiper) run(ctx context.Context, beginRound func(context.Context)) error {
	for {
		beginRound(ctx)
		if peer, ok := g.nextGossipPeer(); ok {
			if err := g.gossipWith(ctx, peer, false); err != nil {
				g.env.Debug("gossip failed", "peer", g.docs.describe(peer), "err", err)
			}
		}

		err := g.waker.ParkFor(ctx, rt.JitterOnTick(g.env, "cluster/gossip", gossipInterval))
		if err != nil && !errors.Is(err, rt.ErrTimeout) {
			return nil
		}
		if err == nil && g.env.Sleep(ctx, gossipIntervalMin) != nil {
			return nil
		}
	}
}

// wake starts the next gossip round early.
func (g *gossiper) wake() { g.waker.Unpark() }

// onNewerLayout records that a peer has a newer layout and wakes the gossip loop to fetch it.
func (g *gossiper) onNewerLayout(from rt.NodeID, version uint64) {
	g.docs.lock.Lock()
	newer := version > g.docs.doc.NewestNumber() && g.docs.doc.isMember(from)
	if newer {
		g.newerPeer = from
	}
	g.docs.lock.Unlock()
	if newer {
		g.wake()
	}
}

// nextGossipPeer picks the member for the next gossip exchange: a peer known to have a newer layout, or else a
// random one.
func (g *gossiper) nextGossipPeer() (rt.NodeID, bool) {
	random := g.env.Rand("cluster/gossip")
	g.docs.lock.Lock()
	defer g.docs.lock.Unlock()
	ahead := g.newerPeer
	g.newerPeer = rt.NodeID{}
	if g.docs.doc.isMember(ahead) {
		return ahead, true
	}

	// An exchange with a node that is gone takes a whole timeout. After the loss of most members, the survivors
	// would otherwise rarely talk to each other, and so be late to accept that loss.
	peers := slices.DeleteFunc(g.docs.doc.otherMembers(g.env.Self()), func(id rt.NodeID) bool {
		m, _ := g.docs.doc.Members.Get(id)
		return m.Progress.Lost && g.peers.isAbsent(id)
	})
	if len(peers) == 0 {
		return rt.NodeID{}, false
	}
	return peers[random.IntN(len(peers))], true
}

// broadcastDocument sends the document to every other member in the background.
func (g *gossiper) broadcastDocument() {
	if g.endpoint == nil {
		return
	}
	g.startGossip(g.docs.current().otherMembers(g.env.Self()), true)
}

// startGossip starts a background gossip exchange with each of the peers.
func (g *gossiper) startGossip(peers []rt.NodeID, full bool) {
	for _, id := range peers {
		if !g.broadcasts.TryAcquire(1) {
			return
		}
		g.group.Go("cluster exchange", func(ctx context.Context) error {
			defer g.broadcasts.Release(1)
			if err := g.gossipWith(ctx, id, full); err != nil {
				g.env.Debug("exchange failed", "peer", g.docs.describe(id), "err", err)
			}
			return nil
		})
	}
}

// FetchDocument fetches the cluster document from a node that rejected a request because of an outdated
// layout. node may be this node. The fetched document is at least as new as the guard that rejected the
// request.
func (c *Cluster) FetchDocument(ctx context.Context, node rt.NodeID) error {
	return c.gossip.fetchDocument(ctx, node)
}

// fetchDocument implements Cluster.FetchDocument.
func (g *gossiper) fetchDocument(ctx context.Context, node rt.NodeID) error {
	if node == g.env.Self() {
		return g.docs.awaitCommit(ctx)
	}
	_, cache := g.docs.snapshot()
	req := &gossipRequest{Digest: cache.digest, Version: g.config.Program.Version, Refused: true}
	return g.sendGossip(ctx, node, req)
}

// probeNode reports whether a node responds to a call, even if only with an error, and returns the call's error.
func (g *gossiper) probeNode(ctx context.Context, node rt.NodeID) (responded bool, err error) {
	err = g.gossipWith(ctx, node, false)
	return err == nil || errors.Is(err, rpc.ErrRemote), err
}

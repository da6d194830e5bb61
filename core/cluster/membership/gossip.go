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
	// gossipEvery is the mean time between two comparisons with a random member.
	gossipEvery = 2 * time.Second
	// gossipTimeout bounds one exchange.
	gossipTimeout = 5 * time.Second
	// gossipPause is the least time between two exchanges, however often peers announce newer layouts.
	gossipPause = 100 * time.Millisecond
	// broadcastsMax bounds the exchanges that changes start at once. The periodic gossip reaches the other
	// members.
	broadcastsMax = 64
)

// gossipRequest has the document as it is encoded already: once for a change, not once for each member.
type gossipRequest struct {
	Digest  [32]byte        `cbor:"1,keyasint"`
	Doc     cbor.RawMessage `cbor:"2,keyasint,omitempty"`
	Version string          `cbor:"3,keyasint,omitempty"` // of the asker's program
	// Refused says that the answerer has refused a request of the asker for its old layout.
	Refused bool `cbor:"4,keyasint,omitempty"`
}

type gossipResponse struct {
	Doc       cbor.RawMessage `cbor:"1,keyasint,omitempty"` // none if the digests agree
	Wall      int64           `cbor:"2,keyasint"`           // the answerer's wall clock, in Unix ms
	Stamp     hlc.Stamp       `cbor:"3,keyasint"`           // as hlc.Clock.Reached has it
	LastHeard *lastHeard      `cbor:"4,keyasint,omitempty"` // of the asker's store, as the answerer knows it
	// Compliance is the reading of the answerer's compliance clock.
	Compliance time.Duration `cbor:"5,keyasint,omitempty"`
	Version    string        `cbor:"6,keyasint,omitempty"` // of the answerer's program
}

// methodGossip goes from a node to another one: it compares the cluster documents by digest, merges them if
// they differ, and compares clocks.
var methodGossip = rpc.NewMethod[gossipRequest, gossipResponse]("cluster.gossip", rpc.Meta)

// encoded is a document as it is stored and sent, with its digest.
type encoded struct {
	raw    cbor.RawMessage
	digest [32]byte
}

func encode(d document) encoded {
	raw, err := codec.Marshal(d)
	if err != nil {
		rt.Break("cluster document cannot be encoded: %v", err)
	}
	return encoded{raw, blake3.Sum256(raw)}
}

// handleGossip merges the asker's document, and answers with this node's if they still differ.
func (c *Cluster) handleGossip(ctx context.Context, from rt.NodeID, req *gossipRequest) (*gossipResponse,
	error) {
	c.noteVersion(from, req.Version)
	if req.Refused {
		if err := c.awaitCommit(ctx); err != nil {
			return nil, err
		}
	}
	if _, cache := c.snapshot(); len(req.Doc) > 0 && cache.digest != req.Digest {
		changed, err := c.mergeRaw(ctx, from, req.Doc)
		if err != nil {
			return nil, err
		}
		if changed {
			c.env.Sometimes("cluster document merged", true)
		}
	}
	resp := &gossipResponse{Wall: c.env.Wall().UnixMilli(), Stamp: c.clock.Reached(),
		LastHeard: c.lastHeardOf(from), Compliance: c.ComplianceTime(), Version: c.program.Version}
	if _, cache := c.snapshot(); cache.digest != req.Digest {
		resp.Doc = cache.raw
	}
	return resp, nil
}

// exchange makes the documents of this node and a peer equal (push-pull gossip). If full is true, the first
// message has the whole document, not only its digest.
func (c *Cluster) exchange(ctx context.Context, peer rt.NodeID, full bool) error {
	_, cache := c.snapshot()
	req := &gossipRequest{Digest: cache.digest, Version: c.program.Version}
	if full {
		req.Doc = cache.raw
	}
	return c.exchangeFrom(ctx, peer, req)
}

// exchangeFrom is exchange with a given first message.
func (c *Cluster) exchangeFrom(ctx context.Context, peer rt.NodeID, req *gossipRequest) error {
	ctx, cancel := c.env.WithTimeout(ctx, gossipTimeout)
	defer cancel()
	start := c.env.Now()
	resp, err := methodGossip.Call(ctx, c.endpoint, peer, req)
	if err != nil {
		return err
	}
	if err := c.onAnswer(ctx, peer, resp, c.env.Now()-start); err != nil || len(resp.Doc) == 0 {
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

// onAnswer learns what a peer's answer says. took is its round trip.
func (c *Cluster) onAnswer(ctx context.Context, peer rt.NodeID, resp *gossipResponse,
	took time.Duration) error {
	c.noteVersion(peer, resp.Version)
	c.onClockReading(peer, resp, took)
	if len(resp.Doc) > 0 {
		if _, err := c.mergeRaw(ctx, peer, resp.Doc); err != nil {
			return err
		}
	}
	return c.verifyIncarnation(ctx, peer, resp.LastHeard)
}

// runGossip compares documents with one random member after another until the node stops.
func (c *Cluster) runGossip(ctx context.Context) error {
	for {
		c.runPeriodicTasks(ctx)
		c.keepConnected()
		c.verifyWithWitnesses()
		if peer, ok := c.nextPeer(); ok {
			if err := c.exchange(ctx, peer, false); err != nil {
				c.env.Debug("gossip failed", "peer", c.Describe(peer), "err", err)
			}
		}
		err := c.kick.ParkFor(ctx, rt.Jitter(c.env.Rand("cluster/gossip"), gossipEvery))
		if err != nil && !errors.Is(err, rt.ErrTimeout) {
			return nil
		}
		if err == nil && c.env.Sleep(ctx, gossipPause) != nil {
			return nil
		}
	}
}

// keepConnected keeps connections to all other members open, and notes since when there is none.
func (c *Cluster) keepConnected() {
	doc, _ := c.snapshot()
	absent := map[rt.NodeID]time.Duration{}
	for _, id := range doc.members() {
		c.endpoint.Warm(id)
		if !c.reaches(id) {
			absent[id] = c.env.Now()
		}
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	for id := range absent {
		if since, ok := c.absent[id]; ok {
			absent[id] = since
		}
	}
	c.absent = absent
}

// onNewerLayout remembers a peer that knows a newer layout, and starts an exchange with it.
func (c *Cluster) onNewerLayout(from rt.NodeID, version uint64) {
	c.lock.Lock()
	newer := version > c.doc.Number() && c.doc.present(from)
	if newer {
		c.ahead = from
	}
	c.lock.Unlock()
	if newer {
		c.kick.Unpark()
	}
}

// nextPeer returns the member for the next exchange: one that knows a newer layout, else a random one.
func (c *Cluster) nextPeer() (rt.NodeID, bool) {
	random := c.env.Rand("cluster/gossip")
	c.lock.Lock()
	defer c.lock.Unlock()
	ahead := c.ahead
	c.ahead = rt.NodeID{}
	if c.doc.present(ahead) {
		return ahead, true
	}
	peers := c.others()
	if len(peers) == 0 {
		return rt.NodeID{}, false
	}
	return peers[random.IntN(len(peers))], true
}

// others returns all members except this node. The caller holds c.lock.
func (c *Cluster) others() []rt.NodeID {
	self := c.env.Self()
	return slices.DeleteFunc(c.doc.members(), func(id rt.NodeID) bool { return id == self })
}

// broadcast sends the document to every other member, in the background.
func (c *Cluster) broadcast() {
	if c.endpoint == nil {
		return
	}
	c.lock.Lock()
	peers := c.others()
	c.lock.Unlock()
	c.exchangeWith(peers, true)
}

// exchangeWith starts an exchange with each of the peers, in the background.
func (c *Cluster) exchangeWith(peers []rt.NodeID, full bool) {
	for _, id := range peers {
		if !c.broadcasts.TryAcquire(1) {
			return
		}
		c.group.Go("cluster exchange", func(ctx context.Context) error {
			defer c.broadcasts.Release(1)
			if err := c.exchange(ctx, id, full); err != nil {
				c.env.Debug("exchange failed", "peer", c.Describe(id), "err", err)
			}
			return nil
		})
	}
}

// Learn fetches the cluster document of a node that refused a request because of an old layout. The node
// may be this one. The document is at least as new as the guard that refused.
func (c *Cluster) Learn(ctx context.Context, node rt.NodeID) error {
	if node == c.env.Self() {
		return c.awaitCommit(ctx)
	}
	_, cache := c.snapshot()
	return c.exchangeFrom(ctx, node,
		&gossipRequest{Digest: cache.digest, Version: c.program.Version, Refused: true})
}

// awaitCommit waits for the change of the document that is in progress. Its guard refuses requests from its
// transaction on, but its document is in use only a moment later.
func (c *Cluster) awaitCommit(ctx context.Context) error {
	if err := c.write.Lock(ctx); err != nil {
		return err
	}
	c.write.Unlock()
	return nil
}

// OnChange registers a function that is called at each change of the document. Call it before Start.
func (c *Cluster) OnChange(f func()) {
	c.lock.Lock()
	defer c.lock.Unlock()
	c.onChange = append(c.onChange, f)
}

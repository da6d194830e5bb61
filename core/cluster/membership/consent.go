package membership

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

const (
	// consentFor is how long a consent to a removal is valid.
	consentFor = time.Minute
	// removalsPer is the time in which the removals that one member asks for are bounded.
	removalsPer = time.Hour
	// requestSkew is how far the time of a request may be from this node's. So it counts for most of an hour.
	requestSkew = 15 * time.Minute
	// compareTime bounds the wait for what the other voters were asked.
	compareTime = 2 * time.Second
	// requestsMax bounds the known requests of one member. Up to tokensMax are about nodes without data.
	requestsMax = 2 * tokensMax
)

var (
	kindRequests = codec.Register(0x04, 1, "requests for removals")
	keyRequests  = []byte("\x01cluster/removals")
)

// Refusals of a consent, for errors.Is.
var (
	ErrManyRemovals = rpc.RegisterError("cluster.many_removals", errors.New(
		"the node has asked for too many removals in an hour: ask another one"))
	ErrNoVoter = rpc.RegisterError("cluster.no_voter", errors.New(
		"only a storage node may remove members: run the command there"))
	ErrSkew = rpc.RegisterError("cluster.clocks", errors.New(
		"the clocks of the nodes differ by more than 15 minutes: set them, for example by NTP"))
)

// consentRequest asks for a removal. It is signed, so that members can show it to each other.
type consentRequest struct {
	Node   rt.NodeID `cbor:"1,keyasint"`
	By     rt.NodeID `cbor:"2,keyasint"`
	At     hlc.Stamp `cbor:"3,keyasint"`           // by the wall clock
	Stores bool      `cbor:"4,keyasint,omitempty"` // the node stores data in a live layout
	Proof  []byte    `cbor:"5,keyasint,omitempty"` // by By's key
}

// shownRequests are the recent requests of one member that a node knows.
type shownRequests struct {
	By       rt.NodeID        `cbor:"1,keyasint"`
	Requests []consentRequest `cbor:"2,keyasint"`
}

var (
	// methodConsent goes from the node that removes a member to another one: it agrees to the removal,
	// without which it would not believe in it.
	methodConsent = rpc.NewMethod[consentRequest, struct{}]("cluster.consent", rpc.Meta)
	// methodRequests goes from a node that is asked for its consent to the other voters: it compares which
	// removals that member has asked them for.
	methodRequests = rpc.NewMethod[shownRequests, shownRequests]("cluster.requests", rpc.Meta)
)

// consents has what members have asked for, and got. The cluster's lock guards it.
type consents struct {
	// requests are stored, since a member can have the others restarted.
	requests []consentRequest
	given    map[[2]rt.NodeID]time.Duration // when, by the asker and the node
}

func (s *consents) load(r kv.Reader) (err error) {
	s.given = map[[2]rt.NodeID]time.Duration{}
	if raw := r.Get(keyRequests); raw != nil {
		s.requests, err = codec.Load[[]consentRequest](raw, kindRequests)
	}
	return err
}

// message returns what the asker signs.
func (r consentRequest) message() []byte {
	return fmt.Appendf(nil, "granary removal\x00%x %d %t", r.Node[:], uint64(r.At), r.Stores)
}

func (r consentRequest) proved() bool { return ed25519.Verify(r.By[:], r.message(), r.Proof) }

// newRequest returns a request of a member at this moment, without a proof.
func (c *Cluster) newRequest(by, node rt.NodeID) consentRequest {
	doc := c.document()
	return consentRequest{Node: node, By: by, At: c.clock.Wall(),
		Stores: doc.Layout != nil && (doc.Layout.Stores(node) || doc.Migrating() && doc.Before.Stores(node))}
}

// signedRequest returns this node's request for a removal.
func (c *Cluster) signedRequest(node rt.NodeID) *consentRequest {
	r := c.newRequest(c.env.Self(), node)
	r.Proof = c.sign(r.message())
	return &r
}

// handleConsent agrees to the removal of a member. The asker removes it once a majority has agreed. One asker
// gets consent for less than half of the storage nodes in an hour, from all members together. So a stolen
// node cannot remove the others.
//
// Errors: ErrNoVoter, ErrManyRemovals, ErrChanged, ErrSkew.
func (c *Cluster) handleConsent(ctx context.Context, from rt.NodeID, req *consentRequest) (*struct{}, error) {
	if c.newRequest(from, req.Node).Stores && !req.Stores {
		c.exchange(ctx, from, false) // the asker may know that a migration has ended
	}
	voters := c.document().judges(rt.NodeID{}).Nodes
	switch here := c.newRequest(from, req.Node); {
	case !slices.Contains(voters, from) || req.By != from || !req.proved():
		return nil, ErrNoVoter
	case here.Stores && !req.Stores:
		return nil, ErrChanged
	case here.At.Sub(req.At).Abs() > requestSkew:
		return nil, fmt.Errorf("node %s is %v off: %w", c.env.Self().Short(),
			here.At.Sub(req.At).Round(time.Second), ErrSkew)
	}
	ok := c.grant(*req)
	if ok && req.Stores {
		c.compareRequests(ctx, req, voters)
		ok = c.grant(*req)
	}
	if !ok {
		c.env.Warn("a member asks for too many removals: was it stolen?", "member", from.Short(), "node",
			req.Node.Short())
		return nil, ErrManyRemovals
	}
	now := c.env.Now()
	c.lock.Lock()
	maps.DeleteFunc(c.consents.given, func(_ [2]rt.NodeID, at time.Duration) bool {
		return now-at >= consentFor
	})
	c.consents.given[[2]rt.NodeID{from, req.Node}] = now
	c.lock.Unlock()
	c.env.Warn("a member is being removed", "node", req.Node.Short(), "by", from.Short())
	return &struct{}{}, nil
}

// remind asks a peer for its consent again, if its document lacks a removal that this node made in the last
// hour. The peer was away, or has restarted. Without this, two such peers would wait for each other's word.
func (c *Cluster) remind(peer rt.NodeID, ours, theirs document) {
	c.lock.Lock()
	requests := c.consents.requests
	c.lock.Unlock()
	now := c.clock.Wall()
	for _, r := range requests {
		if r.By != c.env.Self() || now.Sub(r.At) >= removalsPer || r.Node == peer || !ours.removed(r.Node) ||
			!theirs.present(r.Node) {
			continue
		}
		r.At = now
		r.Proof = c.sign(r.message())
		c.group.Go("cluster remind", func(ctx context.Context) error {
			ctx, cancel := c.env.WithTimeout(ctx, gossipTimeout)
			defer cancel()
			if _, err := methodConsent.Call(ctx, c.endpoint, peer, &r); err != nil {
				c.env.Debug("a peer has not agreed to a removal yet", "peer", peer.Short(), "err", err)
			}
			return nil
		})
	}
}

// consented reports whether this node has lately agreed that a member removes another one.
func (c *Cluster) consented(by, node rt.NodeID) bool {
	c.lock.Lock()
	defer c.lock.Unlock()
	at, ok := c.consents.given[[2]rt.NodeID{by, node}]
	return ok && c.env.Now()-at < consentFor
}

// grant notes a request and returns true, unless its asker would then have too many. A storage node grants no
// removal of itself.
func (c *Cluster) grant(r consentRequest) bool {
	voters := c.document().judges(rt.NodeID{}).Nodes
	return c.changeRequests(r.By, func(known []consentRequest) ([]consentRequest, bool) {
		known = withRequest(known, r)
		storing, total := 0, len(voters)
		for _, k := range known {
			if k.Stores {
				if storing++; !slices.Contains(voters, k.Node) {
					total++ // it was one
				}
			}
		}
		if !r.Stores {
			return known, len(known) <= tokensMax
		}
		return known, storing <= max(1, (total-1)/2) && r.Node != c.env.Self()
	})
}

// withRequest adds a request to those of its asker, which have one for each node.
func withRequest(known []consentRequest, r consentRequest) []consentRequest {
	i := slices.IndexFunc(known, func(k consentRequest) bool { return k.Node == r.Node })
	if i < 0 {
		return append(known, r)
	}
	if old := known[i]; r.Stores && (!old.Stores || r.At > old.At && r.Proof != nil) {
		known[i] = r
	}
	return known
}

// changeRequests calls f with a copy of the recent requests of a member. If f returns true, its result
// replaces them.
func (c *Cluster) changeRequests(by rt.NodeID, f func([]consentRequest) ([]consentRequest, bool)) (ok bool) {
	var own, others []consentRequest
	now := c.clock.Wall()
	c.lock.Lock()
	for _, r := range c.consents.requests {
		if recent := now.Sub(r.At).Abs() < removalsPer; recent && r.By == by {
			own = append(own, r)
		} else if recent {
			others = append(others, r)
		}
	}
	if own, ok = f(own); ok {
		c.consents.requests = append(others, own...)
	}
	c.lock.Unlock()
	if ok {
		c.storeRequests()
	}
	return ok
}

// storeRequests stores the requests. A removal does not depend on that.
func (c *Cluster) storeRequests() {
	err := c.store.Update(c.env.Background(), func(w kv.Writer) error {
		c.lock.Lock()
		requests := c.consents.requests
		c.lock.Unlock()
		sealed, err := codec.Seal(kindRequests, 1, requests)
		if err == nil {
			w.Put(keyRequests, sealed)
		}
		return err
	})
	if err != nil {
		c.env.Warn("requests for removals could not be stored", "err", err)
	}
}

// compareRequests shows the requests of a member to the other voters in reach, and learns theirs. Else a
// stolen node could name other nodes to each one. The node that is to be removed is not warned.
func (c *Cluster) compareRequests(ctx context.Context, r *consentRequest, voters []rt.NodeID) {
	ctx, cancel := c.env.WithTimeout(ctx, compareTime)
	defer cancel()
	ours := c.learnRequests(r.By, nil)
	others := slices.DeleteFunc(slices.Clone(voters), func(id rt.NodeID) bool {
		return id == r.By || id == r.Node || id == c.env.Self() || !c.reaches(id)
	})
	c.askAll(ctx, others, func(ctx context.Context, id rt.NodeID) error {
		theirs, err := methodRequests.Call(ctx, c.endpoint, id, ours)
		if err == nil {
			c.learnRequests(r.By, theirs.Requests)
		}
		return err
	})
}

// handleRequests learns the requests of a member, and answers with all that it knows.
func (c *Cluster) handleRequests(_ context.Context, _ rt.NodeID, req *shownRequests) (*shownRequests, error) {
	if !c.document().present(req.By) {
		return nil, ErrNotMember
	}
	return c.learnRequests(req.By, req.Requests), nil
}

// learnRequests notes the recent requests for storage nodes that a member has signed, and returns all that
// are known of it.
func (c *Cluster) learnRequests(by rt.NodeID, shown []consentRequest) *shownRequests {
	shown = slices.DeleteFunc(shown[:min(len(shown), requestsMax)], func(r consentRequest) bool {
		return r.By != by || !r.Stores || c.clock.Wall().Sub(r.At).Abs() >= removalsPer || !r.proved()
	})
	all := &shownRequests{By: by}
	c.changeRequests(by, func(known []consentRequest) ([]consentRequest, bool) {
		for _, r := range shown {
			if len(known) < requestsMax {
				known = withRequest(known, r)
			}
		}
		all.Requests = known
		return known, len(shown) > 0
	})
	return all
}

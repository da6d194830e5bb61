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
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/record"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

const (
	// consentTTL is how long consent to a removal remains valid.
	consentTTL = time.Minute
	// removalWindow is the period over which the removals requested by one member are limited.
	removalWindow = time.Hour
	// requestSkew is the maximum difference between a removal request's timestamp and the local clock. It
	// ensures that a request counts toward the limit for most of removalWindow.
	requestSkew = 15 * time.Minute
	// compareTimeout is the timeout for comparing removal requests with the other voters.
	compareTimeout = 2 * time.Second
	// requestsMax limits the removal requests recorded per member. Up to tokensMax of them may concern nodes
	// without data.
	requestsMax = 2 * tokensMax
)

var requestsRecord = record.Declare[[]removalRequest](keyspace.RemovalLog, codec.Register(0x04, 1, "removal log"), nil)

// Reasons for denying consent to a removal, for use with errors.Is.
var (
	ErrManyRemovals = rpc.RegisterError("cluster.too_many_removals", errors.New(
		"this node has requested too many removals in the last hour: run the command on another node"))
	ErrNoVoter = rpc.RegisterError("cluster.no_voter", errors.New(
		"only a storage node may remove members: run the command there"))
	ErrSkew = rpc.RegisterError("cluster.clock_skew", errors.New(
		"the clocks of the nodes differ by more than 15 minutes: synchronize them, for example with NTP"))
)

// removalRequest asks for consent to remove a node. It is signed so that members can forward it to each other
// as evidence.
type removalRequest struct {
	Node   rt.NodeID `cbor:"1,keyasint"`
	By     rt.NodeID `cbor:"2,keyasint"`
	At     hlc.Stamp `cbor:"3,keyasint"`           // requester's wall clock
	Stores bool      `cbor:"4,keyasint,omitempty"` // whether Node stores data in a live layout
	Proof  []byte    `cbor:"5,keyasint,omitempty"` // signature of By
}

// removalRequestLog lists the recent removal requests of one member that a node has seen.
type removalRequestLog struct {
	By       rt.NodeID        `cbor:"1,keyasint"`
	Requests []removalRequest `cbor:"2,keyasint"`
}

var (
	// methodConsent is sent by the node that removes a member to each other member, to obtain consent.
	// Without having consented, the receiver would not accept the removal from that node's gossip.
	methodConsent = rpc.NewMethod[removalRequest, struct{}]("cluster.removal_consent", rpc.Meta)
	// methodRemovalRequestLog is sent by a node that was asked for consent to the other voters, to compare the removal
	// requests that each has received from the same member.
	methodRemovalRequestLog = rpc.NewMethod[removalRequestLog, removalRequestLog]("cluster.removal_log", rpc.Meta)
)

// removalConsents records the removal requests that members have made, and decides whether this node consents to them.
type removalConsents struct {
	*localNode
	gossip *gossiper

	lock rt.Locker // guards the fields below
	// requests is persisted, because a malicious member could cause the others to restart.
	requests []removalRequest
	given    map[[2]rt.NodeID]time.Duration // time of consent, keyed by requester and target node
}

func (c *removalConsents) load(r kv.Reader) (err error) {
	c.requests, _, err = requestsRecord.Get(r)
	return err
}

// signedBytes returns the message that the requester signs.
func (r removalRequest) signedBytes() []byte {
	return fmt.Appendf(nil, "granary removal\x00%x %d %t", r.Node[:], uint64(r.At), r.Stores)
}

func (r removalRequest) hasValidProof() bool {
	return ed25519.Verify(r.By[:], r.signedBytes(), r.Proof)
}

// newRemovalRequest returns an unsigned request by one member to remove node, with the current time.
func (c *removalConsents) newRemovalRequest(by, node rt.NodeID) removalRequest {
	doc := c.docs.current()
	return removalRequest{
		Node: node,
		By:   by,
		At:   hlc.At(c.clock.Corrected()),
		Stores: doc.Layout != nil && (doc.Layout.IsStorageNode(node) || (doc.Migrating() &&
			doc.Before.IsStorageNode(node))),
	}
}

// signedRemovalRequest returns this node's signed request to remove node.
func (c *removalConsents) signedRemovalRequest(node rt.NodeID) *removalRequest {
	r := c.newRemovalRequest(c.env.Self(), node)
	r.Proof = c.signMessage(r.signedBytes())
	return &r
}

// handleRemovalConsent handles a request for consent to remove a member. The requester proceeds once a majority has
// consented. Across all members, one requester can obtain consent to remove fewer than half of the storage
// nodes per hour, so a stolen node cannot remove all the others.
//
// Errors: ErrNoVoter, ErrManyRemovals, ErrChanged, ErrSkew.
func (c *removalConsents) handleRemovalConsent(ctx context.Context, from rt.NodeID,
	req *removalRequest) (*struct{}, error) {
	if c.newRemovalRequest(from, req.Node).Stores && !req.Stores {
		c.gossip.gossipWith(ctx, from, false) // the requester may already know that a migration has finished
	}
	voters := c.docs.current().votersExcept(rt.NodeID{}).Nodes
	switch here := c.newRemovalRequest(from, req.Node); {
	case !slices.Contains(voters, from) || req.By != from || !req.hasValidProof():
		return nil, ErrNoVoter
	case here.Stores && !req.Stores:
		return nil, ErrChanged
	case here.At.Sub(req.At).Abs() > requestSkew:
		return nil, fmt.Errorf("node %s is %v off: %w", c.env.Self().Short(),
			here.At.Sub(req.At).Round(time.Second), ErrSkew)
	}

	ok := c.grantRemovalRequest(*req)
	if ok && req.Stores {
		c.exchangeRemovalRequests(ctx, req, voters)
		ok = c.grantRemovalRequest(*req)
	}
	if !ok {
		c.env.Warn("a member is requesting too many removals and may have been stolen", "member", from.Short(), "node",
			req.Node.Short())
		return nil, ErrManyRemovals
	}

	now := c.env.Now()
	c.lock.Lock()
	maps.DeleteFunc(c.given, func(_ [2]rt.NodeID, at time.Duration) bool {
		return now-at >= consentTTL
	})

	c.given[[2]rt.NodeID{from, req.Node}] = now
	c.lock.Unlock()
	c.env.Warn("a member is being removed", "node", req.Node.Short(), "by", from.Short())
	return &struct{}{}, nil
}

// resendConsentRequests asks a peer for consent again if its document lacks a removal that this node made
// within the last hour, which happens if the peer was offline or has restarted. Otherwise two such peers
// would each wait for the other to confirm the removal.
func (c *removalConsents) resendConsentRequests(peer rt.NodeID, ours, theirs document) {
	c.lock.Lock()
	requests := c.requests
	c.lock.Unlock()
	now := hlc.At(c.clock.Corrected())
	for _, r := range requests {
		if r.By != c.env.Self() || now.Sub(r.At) >= removalWindow || r.Node == peer || !ours.isRemoved(r.Node) ||
			!theirs.isMember(r.Node) {
			continue
		}
		r.At = now
		r.Proof = c.signMessage(r.signedBytes())
		c.group.Go("cluster remind", func(ctx context.Context) error {
			ctx, cancel := c.endpoint.WithTimeout(ctx, gossipTimeout, peer)
			defer cancel()
			if _, err := methodConsent.Call(ctx, c.endpoint, peer, &r); err != nil {
				c.env.Debug("a peer has not consented to a removal yet", "peer", peer.Short(), "err", err)
			}
			return nil
		})
	}
}

// hasConsented reports whether this node has consented, within consentTTL, to member by removing node.
func (c *removalConsents) hasConsented(by, node rt.NodeID) bool {
	c.lock.Lock()
	defer c.lock.Unlock()
	at, ok := c.given[[2]rt.NodeID{by, node}]
	return ok && c.env.Now()-at < consentTTL
}

// grantRemovalRequest records a removal request and returns true, unless it would exceed the requester's limit. A
// storage node never grants its own removal.
func (c *removalConsents) grantRemovalRequest(r removalRequest) bool {
	voters := c.docs.current().votersExcept(rt.NodeID{}).Nodes
	return c.updateRemovalRequests(r.By, func(known []removalRequest) ([]removalRequest, bool) {
		known = withRemovalRequest(known, r)
		storing, total := 0, len(voters)
		for _, k := range known {
			if k.Stores {
				storing++
				if !slices.Contains(voters, k.Node) {
					total++ // count former voters too
				}
			}
		}
		if !r.Stores {
			return known, len(known) <= tokensMax
		}
		return known, storing <= max(1, (total-1)/2) && r.Node != c.env.Self()
	})
}

// withRemovalRequest adds r to its requester's list, which holds one request per target node.
func withRemovalRequest(known []removalRequest, r removalRequest) []removalRequest {
	i := slices.IndexFunc(known, func(k removalRequest) bool { return k.Node == r.Node })
	if i < 0 {
		return append(known, r)
	}
	old := known[i]
	isNewerAndSigned := r.At > old.At && r.Proof != nil
	if r.Stores && (!old.Stores || isNewerAndSigned) {
		known[i] = r
	}
	return known
}

// updateRemovalRequests calls f with a copy of a member's recent removal requests, and replaces them with f's result
// if f returns true.
func (c *removalConsents) updateRemovalRequests(by rt.NodeID,
	f func([]removalRequest) ([]removalRequest, bool)) (ok bool) {
	var own, others []removalRequest
	now := hlc.At(c.clock.Corrected())
	c.lock.Lock()
	for _, r := range c.requests {
		if recent := now.Sub(r.At).Abs() < removalWindow; recent && r.By == by {
			own = append(own, r)
		} else if recent {
			others = append(others, r)
		}
	}

	if own, ok = f(own); ok {
		c.requests = append(others, own...)
	}
	c.lock.Unlock()

	if ok {
		c.persistRemovalRequests()
	}
	return ok
}

// persistRemovalRequests persists the removal requests. A failure is only logged and does not block the removal.
func (c *removalConsents) persistRemovalRequests() {
	err := c.store.Update(c.env.Background(), func(w kv.Writer) error {
		c.lock.Lock()
		requests := c.requests
		c.lock.Unlock()
		return requestsRecord.Put(w, requests)
	})
	if err != nil {
		c.env.Warn("removal requests could not be stored", "err", err)
	}
}

// exchangeRemovalRequests exchanges a member's removal requests with the other reachable voters. Without this, a
// stolen node could evade the limit by asking each voter to remove different nodes. The node to be removed is
// not contacted.
func (c *removalConsents) exchangeRemovalRequests(ctx context.Context, r *removalRequest, voters []rt.NodeID) {
	ctx, cancel := c.endpoint.WithTimeout(ctx, compareTimeout, voters...)
	defer cancel()
	ours := c.mergeRemovalRequests(r.By, nil)
	others := slices.DeleteFunc(slices.Clone(voters), func(id rt.NodeID) bool {
		return id == r.By || id == r.Node || id == c.env.Self() || !c.isReachable(id)
	})
	c.callAll(ctx, others, func(ctx context.Context, id rt.NodeID) error {
		theirs, err := methodRemovalRequestLog.Call(ctx, c.endpoint, id, ours)
		if err == nil {
			c.mergeRemovalRequests(r.By, theirs.Requests)
		}
		return err
	})
}

// handleRemovalRequestLog merges the removal requests that a voter has seen from a member, and responds with all of
// that member's known requests.
func (c *removalConsents) handleRemovalRequestLog(_ context.Context, _ rt.NodeID,
	req *removalRequestLog) (*removalRequestLog, error) {
	if !c.docs.current().isMember(req.By) {
		return nil, ErrNotMember
	}
	return c.mergeRemovalRequests(req.By, req.Requests), nil
}

// mergeRemovalRequests records a member's recent, validly signed requests to remove storage nodes, and returns all
// of that member's known requests.
func (c *removalConsents) mergeRemovalRequests(by rt.NodeID, shown []removalRequest) *removalRequestLog {
	shown = slices.DeleteFunc(shown[:min(len(shown), requestsMax)], func(r removalRequest) bool {
		return r.By != by || !r.Stores || hlc.At(c.clock.Corrected()).Sub(r.At).Abs() >= removalWindow ||
			!r.hasValidProof()
	})
	all := &removalRequestLog{By: by}
	c.updateRemovalRequests(by, func(known []removalRequest) ([]removalRequest, bool) {
		for _, r := range shown {
			if len(known) < requestsMax {
				known = withRemovalRequest(known, r)
			}
		}
		all.Requests = known
		return known, len(shown) > 0
	})
	return all
}

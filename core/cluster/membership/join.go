package membership

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/hlc"
	"granary/core/lib/kv"
	"granary/core/lib/link"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

type joinRequest struct {
	Node   rt.NodeID   `cbor:"1,keyasint"`
	Member MemberInfo  `cbor:"2,keyasint"`
	Role   layout.Role `cbor:"3,keyasint"`
	Proof  []byte      `cbor:"4,keyasint"` // Node's signature over joinProofMessage
	Store  []byte      `cbor:"5,keyasint"` // ID of the node's store
}

type joinResponse struct {
	Doc document `cbor:"1,keyasint"`
	// Confirmed is the inviter's confirmed date; see hlc.Dates.
	Confirmed hlc.Stamp `cbor:"2,keyasint,omitempty"`
}

// methodJoin is sent by a new node to a member. It consumes a join token and adds the node to the cluster.
var methodJoin = rpc.NewMethod[joinRequest, joinResponse]("cluster.join", rpc.Meta)

const (
	// joinTimeout is the timeout for the whole join procedure. The new node has not measured the path, so it suits the
	// slowest. A join through an unreachable inviter fails earlier, with its dial.
	joinTimeout = link.TimeoutFactorMax * 5 * time.Second
	// joinBytesMax is the maximum size of a join request, in bytes.
	joinBytesMax = 4 << 10
	// disconnectDelay is how long the connection of a used or expired token stays open, so that the response
	// can be delivered. The inviter has not measured the path, so the delay suits the slowest.
	disconnectDelay = link.TimeoutFactorMax * 5 * time.Second
)

// joinProofMessage returns the message that a joining node signs to bind its key to the token.
func joinProofMessage(token, node rt.NodeID) []byte {
	msg := append([]byte("granary join\x00"), token[:]...)
	return append(msg, node[:]...)
}

// issuedToken is the issuer's record of a join token. The zero value is an expired token. It is stored as
//
//	expiry in Unix ms, 8 bytes | ID of the issuer's store | requester, 32 bytes | joinerAddr
//
// The record ends after the store ID if the other two fields are zero.
type issuedToken struct {
	until      time.Time
	requester  rt.NodeID // the member that asked for the token, or zero if this node did
	joinerAddr string    // see JoinToken.JoinerAddr
}

// issuedTokenBytesMax is the maximum size of a stored issuedToken.
const issuedTokenBytesMax = 8 + storeIDMax + len(rt.NodeID{}) + AddrMax

// isValid reports whether the token admits a node. It ends with its requester's membership, because a stolen
// node could otherwise collect tokens, and return under a new key after its removal.
func (t issuedToken) isValid(doc document, now time.Time) bool {
	if t.until.Sub(now) > 2*TokenTTL { // issued while the clock was ahead
		return false
	}
	return t.until.After(now) && (t.requester.IsZero() || !doc.isRemoved(t.requester))
}

// loadTokens reads the outstanding join tokens; expireTokens later deletes the expired ones. Tokens in a
// store restored from a backup are treated as expired, since they may have been used after the backup was
// made.
func (c *Cluster) loadTokens(r kv.Reader) {
	end := append(bytes.Clone(keyTokens[:len(keyTokens)-1]), keyTokens[len(keyTokens)-1]+1)
	r.Ascend(keyTokens, end, func(k, v []byte) bool {
		if raw := k[len(keyTokens):]; len(raw) == len(rt.NodeID{}) && len(v) >= 8 {
			var t issuedToken
			if rest, ok := bytes.CutPrefix(v[8:], c.storeID); ok && (len(rest) == 0 || len(rest) >= len(t.requester)) {
				t.until = time.UnixMilli(int64(binary.BigEndian.Uint64(v))).UTC()
				n := copy(t.requester[:], rest)
				t.joinerAddr = string(rest[n:])
			}
			c.tokens[rt.NodeID(raw)] = t
		}
		return true
	})
}

func tokenKey(key rt.NodeID) []byte { return append(bytes.Clone(keyTokens), key[:]...) }

// methodInvite asks a member for a join token on behalf of a node without an open port.
var methodInvite = rpc.NewMethod[struct{}, JoinToken]("cluster.invite", rpc.Meta)

// NewJoinToken issues a single-use join token for a new node. If some member cannot dial this node, a new node
// might not be able to either. The token is then issued by that member, which this node has dialled.
//
// Errors: ErrNoCluster, ErrManyTokens, store errors, RPC errors.
func (c *Cluster) NewJoinToken(ctx context.Context) (JoinToken, error) {
	for _, id := range c.Nearest(c.MemberIDs()) {
		if path, _ := c.endpoint.PathFrom(id); path.Kind == rpc.Reversed {
			t, err := methodInvite.Call(ctx, c.endpoint, id, &struct{}{})
			if err != nil {
				return JoinToken{}, fmt.Errorf("this node has no open port, and %s issued no token: %w",
					c.Describe(id), err)
			}
			return *t, t.validate()
		}
	}
	return c.issueJoinToken(ctx, issuedToken{})
}

func (c *Cluster) handleInvite(ctx context.Context, from rt.NodeID, _ *struct{}) (*JoinToken, error) {
	t, err := c.issueJoinToken(ctx, issuedToken{requester: from})
	if err == nil {
		c.env.Info("issued a join token for a node without an open port", "node", c.Describe(from))
	}
	return &t, err
}

// issueJoinToken issues a token for joining through this node, and stores record with its expiry.
func (c *Cluster) issueJoinToken(ctx context.Context, record issuedToken) (JoinToken, error) {
	doc, _ := c.snapshot()
	if len(doc.ID) == 0 {
		return JoinToken{}, ErrNoCluster
	}

	c.expireTokens(ctx)
	t := JoinToken{
		Addr:       c.self.Addr,
		Node:       c.env.Self(),
		Secret:     c.env.Secret(ed25519.SeedSize),
		JoinerAddr: record.joinerAddr,
	}
	key := nodeIDFromSeed(t.Secret)
	record.until = c.env.Wall().Add(TokenTTL)
	c.lock.Lock()
	full := len(c.tokens) >= tokensMax
	if !full {
		c.tokens[key] = record
	}
	c.lock.Unlock()

	if full {
		return JoinToken{}, fmt.Errorf("%w, at most %d: use some, or wait until they expire", ErrManyTokens, tokensMax)
	}
	stored := append(binary.BigEndian.AppendUint64(nil, uint64(record.until.UnixMilli())), c.storeID...)
	if !record.requester.IsZero() || record.joinerAddr != "" {
		stored = slices.Concat(stored, record.requester[:], []byte(record.joinerAddr))
	}

	err := c.store.Update(ctx, func(w kv.Writer) error { w.Put(tokenKey(key), stored); return nil })
	if err != nil {
		c.lock.Lock()
		delete(c.tokens, key)
		c.lock.Unlock()
		return JoinToken{}, fmt.Errorf("store join token: %w", err)
	}
	return t, nil
}

// expireTokens deletes the tokens that are no longer valid.
func (c *Cluster) expireTokens(ctx context.Context) {
	now := c.env.Wall()
	c.lock.Lock()
	var expired []rt.NodeID
	for key, token := range c.tokens { //det:ok sorted below
		if !token.isValid(c.doc, now) {
			expired = append(expired, key)
		}
	}

	slices.SortFunc(expired, rt.NodeID.Compare)
	for _, key := range expired {
		delete(c.tokens, key)
	}
	c.lock.Unlock()

	if len(expired) == 0 {
		return
	}
	err := c.store.Update(ctx, func(w kv.Writer) error {
		for _, key := range expired {
			w.Delete(tokenKey(key))
		}
		return nil
	})
	if err != nil {
		c.env.Warn("expired join tokens could not be removed from the store", "err", err)
	}

	for _, key := range expired {
		c.disconnectLater(key)
	}
}

// disconnectLater closes the connections made with a token's key after disconnectDelay.
func (c *Cluster) disconnectLater(key rt.NodeID) {
	c.group.Go("part with a joiner", func(ctx context.Context) error {
		if c.env.Sleep(ctx, disconnectDelay) == nil {
			c.endpoint.Disconnect(key)
		}
		return nil
	})
}

// consumeJoinToken consumes a join token. The deletion is durable before the join request takes effect.
func (c *Cluster) consumeJoinToken(ctx context.Context, key rt.NodeID) error {
	now := c.env.Wall()
	c.lock.Lock()
	token, ok := c.tokens[key]
	valid := token.isValid(c.doc, now)
	delete(c.tokens, key)
	c.lock.Unlock()
	if ok {
		c.disconnectLater(key)
	}
	if !valid {
		return ErrTokenRefused
	}

	// The caller cannot cancel this, or a restart would bring back a token that looks used.
	return c.store.Update(c.env.Background(), func(w kv.Writer) error { w.Delete(tokenKey(key)); return nil })
}

// validate checks every part of a join request except the token.
func (r *joinRequest) validate(from rt.NodeID) error {
	if !ed25519.Verify(r.Node[:], joinProofMessage(from, r.Node), r.Proof) {
		return fmt.Errorf("node %s did not prove possession of its key: %w", r.Node.Short(), ErrTokenRefused)
	}
	if err := r.Member.Validate(); err != nil {
		return err
	}
	if len(r.Store) > storeIDMax {
		return fmt.Errorf("%w: its store ID has %d bytes", ErrBadMember, len(r.Store))
	}
	if r.Role.Node != r.Node {
		return fmt.Errorf("%w: node %s requested a role for another node", ErrUnsuitable, r.Node.Short())
	}
	if err := r.Role.Validate(); err != nil {
		return fmt.Errorf("%w: %w", ErrUnsuitable, err)
	}
	return nil
}

// handleJoin adds the calling node to the cluster. from is the token's public key. A malformed request does
// not consume the token.
func (c *Cluster) handleJoin(ctx context.Context, from rt.NodeID, req *joinRequest) (*joinResponse, error) {
	if err := req.validate(from); err != nil {
		return nil, err
	}

	// A reversed join cannot insist on a quorum, because the voters may need the new node to reach each other.
	unconfirmed := c.learnEarlierStores(ctx, req.Node)
	if unconfirmed != nil && c.joinerAddrOf(from) == "" {
		return nil, unconfirmed
	}
	if err := ctx.Err(); err != nil { // the joining node has given up meanwhile, and may try its token again
		return nil, err
	}

	refused := fmt.Errorf("node %s: %w, or declared lost: start it with an empty data directory, which gives it a "+
		"new key", req.Node.Short(), ErrRemoved)
	if doc, _ := c.snapshot(); doc.progressOf(req.Node).Lost {
		return nil, refused
	}

	if err := c.checkKeyIsFree(ctx, req.Node); err != nil {
		return nil, err
	}

	level, _ := c.endpoint.FeatureLevel(from)
	if err := c.FeatureLevel().CheckSupport(FeatureLevel(level)); err != nil {
		return nil, err
	}
	if err := c.consumeJoinToken(ctx, from); err != nil {
		return nil, err
	}
	if unconfirmed != nil {
		if err := c.assumeEarlierStore(ctx, req); err != nil {
			return nil, err
		}
	}

	err := c.updateDocument(ctx, func(doc document, stamp hlc.Stamp) (document, error) {
		if doc.progressOf(req.Node).Lost {
			return doc, refused
		}
		store := doc.progressWithStore(req.Node, req.Store)
		return document{
			Members: memberDelta(req.Node, stamp, req.Member, store),
			Staged:  layout.StagedChanges{}.WithRole(stamp, doc.roleOnJoin(req.Role)),
		}, nil
	})
	if err != nil {
		return nil, err
	}

	c.env.Info("node joined", "node", req.Node.Short(), "name", req.Member.Name, "addr", req.Member.Addr)
	doc, _ := c.snapshot()
	return &joinResponse{Doc: doc, Confirmed: hlc.At(c.clock.Confirmed())}, nil
}

// voterRetryDelay is the pause before learnEarlierStores asks again. It equals the longest dial backoff.
const voterRetryDelay = time.Second

// learnEarlierStores asks the voters about a joining node that this member does not know. The node may have joined
// and lost a store while this member was offline. Its new store would then pass for its first, and vote at once.
//
// It returns ErrNotReady if the node is still unknown and too few voters respond. Voters that were declared lost do
// not count.
func (c *Cluster) learnEarlierStores(ctx context.Context, id rt.NodeID) error {
	isKnown := func() bool { return c.currentDocument().progressOf(id).Generation > 0 }
	if isKnown() {
		return nil
	}
	began := c.env.Now()
	err := c.SyncWithVoters(ctx)

	// A voter that has joined a moment ago may have refused this node's first connection, because it did not know the
	// members yet. Calls to it then fail at once until the dial backoff has passed.
	failedAtOnce := err != nil && c.env.Now()-began < voterRetryDelay
	if failedAtOnce && !isKnown() && c.env.Sleep(ctx, voterRetryDelay) == nil {
		err = c.SyncWithVoters(ctx)
	}
	if err == nil || isKnown() {
		return nil
	}

	c.env.Warn("too few voters confirmed that a joining node is new", "node", id.Short(), "err", err)
	return fmt.Errorf("%w: the inviting node reaches too few members to admit a new one: run granary status there, "+
		"bring the offline nodes back or accept their loss, and repeat the join; if they are running, and need this "+
		"machine's open port to reach each other, use a token from granary node invite --at ADDRESS", ErrNotReady)
}

// assumeEarlierStore adds a joining node with a first store that has no ID, so that its real store counts as a
// replacement, and does not vote before it is in sync. Any store that the node really had outranks this record.
func (c *Cluster) assumeEarlierStore(ctx context.Context, req *joinRequest) error {
	return c.updateDocument(ctx, func(_ document, stamp hlc.Stamp) (document, error) {
		assumed := migration.NodeProgress{Generation: 1}
		return document{Members: memberDelta(req.Node, stamp, req.Member, assumed)}, nil
	})
}

// roleOnJoin returns the role to stage for a joining node. A member that rejoins after losing its store keeps
// its previous capacity and tags, because it no longer knows the operator's settings and merely offers the
// size of its new disk.
func (d document) roleOnJoin(offer layout.Role) layout.Role {
	roles, _ := d.effectiveStaged().DesiredRoles(d.Layout)
	for _, had := range roles {
		if had.Node == offer.Node && had.IsStorageNode() && offer.IsStorageNode() {
			offer.Capacity, offer.Tags = had.Capacity, had.Tags
		}
	}
	return offer
}

// JoinWith joins this node to the cluster that issued the token, and requests a role. If the response is
// lost, the token may have been consumed; in that case, retry with a new token.
//
// Errors: ErrInCluster, ErrBadToken, ErrBadMember, ErrUnsuitable, ErrTokenRefused, ErrRemoved, ErrKeyInUse,
// ErrNotReady, ErrInviterUnreachable, ErrInviterAbsent, ErrUpgradeSkipped and RPC errors. rpc.ErrIdentity means that
// the node at the token's address has a different key or does not recognize the token.
func (c *Cluster) JoinWith(ctx context.Context, t JoinToken, role layout.Role) error {
	if err := t.validate(); err != nil {
		return err
	}
	if err := c.joinMu.Lock(ctx); err != nil {
		return err
	}
	defer c.joinMu.Unlock()

	if doc, _ := c.snapshot(); len(doc.ID) > 0 {
		return ErrInCluster
	}
	ctx, cancel := c.env.WithTimeout(ctx, joinTimeout)
	defer cancel()

	self := c.env.Self()
	if t.Node == self {
		return fmt.Errorf("%w: the node at %s, which issued the token", ErrKeyInUse, t.Addr)
	}
	role.Node = self
	req := &joinRequest{
		Node:   self,
		Member: c.self,
		Role:   role,
		Store:  c.storeID,
		Proof:  c.signMessage(joinProofMessage(nodeIDFromSeed(t.Secret), self)),
	}
	resp, err := c.callJoin(ctx, t, req)
	if errors.Is(err, rpc.ErrIdentity) {
		return fmt.Errorf("the token was used, has expired or belongs to another cluster (join through %s: %w)",
			t.Addr, err)
	}

	if errors.Is(err, rpc.ErrUnsent) && isUnanswered(err) {
		return fmt.Errorf("%w (join through %s: %w)", ErrInviterUnreachable, t.Addr, err)
	}
	if err != nil {
		return fmt.Errorf("join through %s: %w", t.Addr, err)
	}
	if len(resp.Doc.ID) == 0 || !resp.Doc.isMember(self) {
		return fmt.Errorf("join through %s: the response does not list this node as a member", t.Addr)
	}
	if _, err = c.mergeDocument(ctx, t.Node, resp.Doc); err != nil {
		return err
	}
	c.clock.ObservePeer(hlc.Dates{Accepted: resp.Doc.newestStamp(), Confirmed: resp.Confirmed})
	return c.persistDates(ctx)
}

// callJoin calls cluster.join with the token's identity, over a separate connection.
func (c *Cluster) callJoin(ctx context.Context, t JoinToken, req *joinRequest) (*joinResponse, error) {
	restoreRoute := c.overrideRoute(t.Node, rpc.Route{Addr: t.Addr, As: &rpc.Identity{Seed: [32]byte(t.Secret)}})
	defer c.endpoint.Disconnect(t.Node)
	defer restoreRoute()
	if t.JoinerAddr != "" {
		stop := c.admitCarriers(t)
		defer stop()
		if err := c.awaitInviter(ctx, t); err != nil {
			return nil, err
		}
	}

	resp, err := methodJoin.Call(ctx, c.endpoint, t.Node, req)
	if errors.Is(err, rpc.ErrLookupPending) {
		// The request was not sent. A process whose join fails exits, so its next attempt would fare no better.
		err = c.endpoint.Connect(ctx, t.Node)
		if err == nil {
			resp, err = methodJoin.Call(ctx, c.endpoint, t.Node, req)
		} else {
			err = fmt.Errorf("%w: %w", rpc.ErrUnsent, err)
		}
	}
	return resp, err
}

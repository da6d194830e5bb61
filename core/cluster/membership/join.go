package membership

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/binary"
	"fmt"
	"maps"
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

// Inviter is a member's side of a join: it issues join tokens, and admits the nodes that present them. It is safe for
// concurrent use.
type Inviter struct {
	*localNode
	peers          *peerTracker
	gossip         *gossiper
	updateDocument updateFunc
	transport      rpc.Transport // see Cluster.WrapTransport

	// Guarded by docs.lock.
	tokens map[rt.NodeID]issuedToken // outstanding join tokens, by public key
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
func (i *Inviter) loadTokens(r kv.Reader) {
	r.Ascend(keyTokens, kv.PrefixEnd(keyTokens), func(k, v []byte) bool {
		if raw := k[len(keyTokens):]; len(raw) == len(rt.NodeID{}) && len(v) >= 8 {
			var t issuedToken
			if rest, ok := bytes.CutPrefix(v[8:], i.storeID); ok && (len(rest) == 0 || len(rest) >= len(t.requester)) {
				t.until = time.UnixMilli(int64(binary.BigEndian.Uint64(v))).UTC()
				n := copy(t.requester[:], rest)
				t.joinerAddr = string(rest[n:])
			}
			i.tokens[rt.NodeID(raw)] = t
		}
		return true
	})
}

func tokenKey(key rt.NodeID) []byte { return append(bytes.Clone(keyTokens), key[:]...) }

// permitCall reports whether a peer may call an RPC method. Members may call any method. A join token's key
// may call only cluster.join, with a request of at most joinBytesMax bytes.
func (i *Inviter) permitCall(peer rt.NodeID, method string, bytes int64) bool {
	i.docs.lock.Lock()
	m, ok := i.docs.doc.Members.Get(peer)
	token, doc := i.tokens[peer], i.docs.doc
	i.docs.lock.Unlock()
	if ok {
		return !m.Removed
	}
	return method == methodJoin.Name() && bytes <= joinBytesMax && token.isValid(doc, i.env.Wall())
}

// methodInvite asks a member for a join token on behalf of a node without an open port.
var methodInvite = rpc.NewMethod[struct{}, JoinToken]("cluster.invite", rpc.Meta)

// NewJoinToken issues a single-use join token for a new node. If some member cannot dial this node, a new node
// might not be able to either. The token is then issued by that member, which this node has dialled.
//
// Errors: ErrNoCluster, ErrManyTokens, store errors, RPC errors.
func (i *Inviter) NewJoinToken(ctx context.Context) (JoinToken, error) {
	for _, id := range i.peers.nearest(i.docs.current().memberIDs()) {
		if path, _ := i.endpoint.PathFrom(id); path.Kind == rpc.Reversed {
			t, err := methodInvite.Call(ctx, i.endpoint, id, &struct{}{})
			if err != nil {
				return JoinToken{}, fmt.Errorf("this node has no open port, and %s issued no token: %w",
					i.docs.describe(id), err)
			}
			return *t, t.validate()
		}
	}
	return i.issueJoinToken(ctx, issuedToken{})
}

func (i *Inviter) handleInvite(ctx context.Context, from rt.NodeID, _ *struct{}) (*JoinToken, error) {
	t, err := i.issueJoinToken(ctx, issuedToken{requester: from})
	if err == nil {
		i.env.Info("issued a join token for a node without an open port", "node", i.docs.describe(from))
	}
	return &t, err
}

// issueJoinToken issues a token for joining through this node, and stores record with its expiry.
func (i *Inviter) issueJoinToken(ctx context.Context, record issuedToken) (JoinToken, error) {
	doc, _ := i.docs.snapshot()
	if len(doc.ID) == 0 {
		return JoinToken{}, ErrNoCluster
	}

	i.expireTokens(ctx)
	t := JoinToken{
		Addr:       i.config.Self.Addr,
		Node:       i.env.Self(),
		Secret:     i.env.Secret(ed25519.SeedSize),
		JoinerAddr: record.joinerAddr,
	}
	key := nodeIDFromSeed(t.Secret)
	record.until = i.env.Wall().Add(TokenTTL)
	i.docs.lock.Lock()
	full := len(i.tokens) >= tokensMax
	if !full {
		i.tokens[key] = record
	}
	i.docs.lock.Unlock()

	if full {
		return JoinToken{}, fmt.Errorf("%w, at most %d: use some, or wait until they expire", ErrManyTokens, tokensMax)
	}
	stored := append(binary.BigEndian.AppendUint64(nil, uint64(record.until.UnixMilli())), i.storeID...)
	if !record.requester.IsZero() || record.joinerAddr != "" {
		stored = slices.Concat(stored, record.requester[:], []byte(record.joinerAddr))
	}

	err := i.store.Update(ctx, func(w kv.Writer) error { w.Put(tokenKey(key), stored); return nil })
	if err != nil {
		i.docs.lock.Lock()
		delete(i.tokens, key)
		i.docs.lock.Unlock()
		return JoinToken{}, fmt.Errorf("store join token: %w", err)
	}
	return t, nil
}

// expireTokens deletes the tokens that are no longer valid.
func (i *Inviter) expireTokens(ctx context.Context) {
	now := i.env.Wall()
	i.docs.lock.Lock()
	var expired []rt.NodeID
	for _, key := range slices.SortedFunc(maps.Keys(i.tokens), rt.NodeID.Compare) {
		if !i.tokens[key].isValid(i.docs.doc, now) {
			expired = append(expired, key)
			delete(i.tokens, key)
		}
	}
	i.docs.lock.Unlock()

	if len(expired) == 0 {
		return
	}
	err := i.store.Update(ctx, func(w kv.Writer) error {
		for _, key := range expired {
			w.Delete(tokenKey(key))
		}
		return nil
	})
	if err != nil {
		i.env.Warn("expired join tokens could not be removed from the store", "err", err)
	}

	for _, key := range expired {
		i.disconnectLater(key)
	}
}

// disconnectLater closes the connections made with a token's key after disconnectDelay.
func (i *Inviter) disconnectLater(key rt.NodeID) {
	i.group.Go("part with a joiner", func(ctx context.Context) error {
		if i.env.Sleep(ctx, disconnectDelay) == nil {
			i.endpoint.Disconnect(key)
		}
		return nil
	})
}

// consumeJoinToken consumes a join token. The deletion is durable before the join request takes effect.
func (i *Inviter) consumeJoinToken(ctx context.Context, key rt.NodeID) error {
	now := i.env.Wall()
	i.docs.lock.Lock()
	token, ok := i.tokens[key]
	valid := token.isValid(i.docs.doc, now)
	delete(i.tokens, key)
	i.docs.lock.Unlock()
	if ok {
		i.disconnectLater(key)
	}
	if !valid {
		return ErrTokenRefused
	}

	// The caller cannot cancel this, or a restart would bring back a token that looks used.
	return i.store.Update(i.env.Background(), func(w kv.Writer) error { w.Delete(tokenKey(key)); return nil })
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
func (i *Inviter) handleJoin(ctx context.Context, from rt.NodeID, req *joinRequest) (*joinResponse, error) {
	if err := req.validate(from); err != nil {
		return nil, err
	}

	// A reversed join cannot insist on a quorum, because the voters may need the new node to reach each other.
	unconfirmed := i.learnEarlierStores(ctx, req.Node)
	if unconfirmed != nil && i.joinerAddrOf(from) == "" {
		return nil, unconfirmed
	}
	if err := ctx.Err(); err != nil { // the joining node has given up meanwhile, and may try its token again
		return nil, err
	}

	refused := fmt.Errorf("node %s: %w, or declared lost: start it with an empty data directory, which gives it a "+
		"new key", req.Node.Short(), ErrRemoved)
	if doc, _ := i.docs.snapshot(); doc.progressOf(req.Node).Lost {
		return nil, refused
	}

	if err := i.checkKeyIsFree(ctx, req.Node); err != nil {
		return nil, err
	}

	level, _ := i.endpoint.FeatureLevel(from)
	if err := i.docs.featureLevel().CheckSupport(FeatureLevel(level)); err != nil {
		return nil, err
	}
	if err := i.consumeJoinToken(ctx, from); err != nil {
		return nil, err
	}
	if unconfirmed != nil {
		if err := i.assumeEarlierStore(ctx, req); err != nil {
			return nil, err
		}
	}

	err := i.updateDocument(ctx, func(doc document, stamp hlc.Stamp) (document, error) {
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

	i.env.Info("node joined", "node", req.Node.Short(), "name", req.Member.Name, "addr", req.Member.Addr)
	doc, _ := i.docs.snapshot()
	return &joinResponse{Doc: doc, Confirmed: hlc.At(i.clock.Confirmed())}, nil
}

// voterRetryDelay is the pause before learnEarlierStores asks again. It equals the longest dial backoff.
const voterRetryDelay = time.Second

// learnEarlierStores asks the voters about a joining node that this member does not know. The node may have joined
// and lost a store while this member was offline. Its new store would then pass for its first, and vote at once.
//
// It returns ErrNotReady if the node is still unknown and too few voters respond. Voters that were declared lost do
// not count.
func (i *Inviter) learnEarlierStores(ctx context.Context, id rt.NodeID) error {
	isKnown := func() bool { return i.docs.current().progressOf(id).Generation > 0 }
	if isKnown() {
		return nil
	}
	began := i.env.Now()
	err := i.gossip.syncWithVoters(ctx)

	// A voter that has joined a moment ago may have refused this node's first connection, because it did not know the
	// members yet. Calls to it then fail at once until the dial backoff has passed.
	failedAtOnce := err != nil && i.env.Now()-began < voterRetryDelay
	if failedAtOnce && !isKnown() && i.env.Sleep(ctx, voterRetryDelay) == nil {
		err = i.gossip.syncWithVoters(ctx)
	}
	if err == nil || isKnown() {
		return nil
	}

	i.env.Warn("too few voters confirmed that a joining node is new", "node", id.Short(), "err", err)
	return fmt.Errorf("%w: the inviting node reaches too few members to admit a new one: run granary status there, "+
		"bring the offline nodes back or accept their loss, and repeat the join; if they are running, and need this "+
		"machine's open port to reach each other, use a token from granary node invite --at ADDRESS", ErrNotReady)
}

// assumeEarlierStore adds a joining node with a first store that has no ID, so that its real store counts as a
// replacement, and does not vote before it is in sync. Any store that the node really had outranks this record.
func (i *Inviter) assumeEarlierStore(ctx context.Context, req *joinRequest) error {
	return i.updateDocument(ctx, func(_ document, stamp hlc.Stamp) (document, error) {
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

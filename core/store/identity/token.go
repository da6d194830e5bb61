package identity

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/store/internal/global"
	"granary/core/store/table/replica"
)

// Limits of admin tokens.
const (
	// TokensMax is the maximum number of admin tokens in a cluster.
	TokensMax = 100
	// tokenNameMax is the maximum length of a token name in bytes.
	tokenNameMax = 64
)

// tokenPrefix starts every token secret, so that leaked secrets can be recognized.
const tokenPrefix = "granary-admin-"

// Errors related to admin tokens.
var (
	ErrNoSuchToken  = errors.New("no such token")
	ErrTokenExists  = errors.New("a token with this name already exists")
	ErrInvalidToken = errors.New("invalid token")
)

// AdminToken is a bearer token for the admin API of every node. Nodes store only a hash of its secret.
type AdminToken struct {
	Name    string
	Scope   string // permissions of the token, as defined by the admin API
	Created time.Time
	Expires time.Time // zero means no expiry
	Owner   TokenOwner
}

// AdminScope is the scope of the admin API that can create tokens.
const AdminScope = "admin"

// TokenOwner identifies the person who created an admin token, directly or through other tokens. The token works only
// while that person is enabled and has AdminScope. The zero value stands for the operator of a node's machine.
type TokenOwner struct {
	User KeyID `cbor:"1,keyasint"`
	// Generation tells the user from a later one with the same name.
	Generation uint64 `cbor:"2,keyasint,omitempty"`
	// Epoch is the user's token epoch when the person created the first token. A token of an earlier epoch is refused.
	Epoch uint64 `cbor:"3,keyasint,omitempty"`
}

// TokenOwner returns the owner of the admin tokens that a caller from ConsoleSessions.Authenticate creates.
func (c *Caller) TokenOwner() TokenOwner {
	return TokenOwner{c.Key.ID, c.rows[0].Generation, c.rows[0].TokenEpoch}
}

var kindToken = codec.Register(0x56, 1, "token row")

// tokenState is the state of a token after its latest change. Times are in ms since the Unix epoch.
type tokenState struct {
	Live    bool   `cbor:"1,keyasint,omitempty"`
	Name    string `cbor:"2,keyasint,omitempty"`
	Scope   string `cbor:"3,keyasint,omitempty"`
	Created int64  `cbor:"4,keyasint,omitempty"`
	Expires int64  `cbor:"5,keyasint,omitempty"`

	Owner TokenOwner `cbor:"6,keyasint,omitzero"`
}

// tokenRow is a row of the token table. Its sort key is the hash of the token's secret.
type tokenRow struct {
	State crdt.LWW[tokenState] `cbor:"1,keyasint"`
	Born  hlc.Stamp            `cbor:"2,keyasint"` // see replica.BirthHooks
}

// Join implements crdt.Lattice.
func (t tokenRow) Join(o tokenRow) tokenRow {
	return tokenRow{State: t.State.Join(o.State), Born: max(t.Born, o.Born)}
}

func (t tokenRow) toToken() AdminToken {
	s := t.State.Value
	return AdminToken{
		Name:    s.Name,
		Scope:   s.Scope,
		Created: fromMillis(s.Created),
		Expires: fromMillis(s.Expires),
		Owner:   s.Owner,
	}
}

// hashSecret returns the SHA-256 of a token secret in hexadecimal. The secret has 256 random bits, so an
// unsalted hash is sufficient.
func hashSecret(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}

// AdminTokens stores the bearer tokens of the admin API. It is safe for concurrent use.
type AdminTokens struct {
	*dependencies
	table replica.Table[tokenRow]
	store *Store // resolves the owner of a token
}

// Create creates an admin token and returns it with its random secret, which cannot be retrieved later.
// Two concurrent calls with the same name may both succeed; Delete then deletes both tokens.
//
// Errors: ErrTokenExists, ErrInvalidToken, ErrTooMany; *quorum.Error.
func (ts *AdminTokens) Create(ctx context.Context, t AdminToken) (created AdminToken, secret string, err error) {
	if !isPrintable(t.Name) || len(t.Name) > tokenNameMax {
		return t, "", fmt.Errorf("token %.70q: %w: the name must have 1 to %d printable characters", t.Name,
			ErrInvalidToken, tokenNameMax)
	}
	if err := ts.tables.AwaitLease(ctx); err != nil {
		return t, "", err
	}

	all, err := ts.List()
	if err != nil {
		return t, "", err
	}

	if slices.ContainsFunc(all, func(other AdminToken) bool { return other.Name == t.Name }) {
		return t, "", fmt.Errorf("token %q: %w", t.Name, ErrTokenExists)
	}

	if err := ts.makeRoom(ctx, all); err != nil {
		return t, "", err
	}
	secret = tokenPrefix + base64.RawURLEncoding.EncodeToString(ts.env.Secret(32))
	stamp, err := ts.clock.Now(ctx)
	if err != nil {
		return t, "", err
	}

	row := tokenRow{State: crdt.LWW[tokenState]{
		Stamp: stamp,
		Value: tokenState{
			Live:    true,
			Name:    t.Name,
			Scope:   t.Scope,
			Created: stamp.Time().UnixMilli(),
			Expires: toMillis(t.Expires),
			Owner:   t.Owner,
		},
	}}
	return row.toToken(), secret, ts.tables.Store.CreateWithBirth(ctx, func(born hlc.Stamp) error {
		row.Born = born
		return global.Write(ctx, ts.global, ts.table, hashSecret(secret), row)
	})
}

// Authenticate looks up an admin token by its secret in this node's copy. Call AwaitLease first, unless accepting a
// token that was revoked on another node is tolerable.
//
// Errors: ErrNoSuchToken, including when the token has expired or paused, or its owner is no administrator; kv store
// errors.
func (ts *AdminTokens) Authenticate(secret string) (AdminToken, error) {
	row, err := global.ReadLocal(ts.global, ts.table, hashSecret(secret))
	if err != nil {
		return AdminToken{}, err
	}
	t := row.toToken()
	if !row.State.Value.Live || hasExpired(t.Expires, ts.env.Wall()) {
		return AdminToken{}, ErrNoSuchToken
	}
	if err := ts.checkOwner(t.Owner); err != nil {
		return AdminToken{}, err
	}
	return t, nil
}

// checkOwner returns ErrNoSuchToken unless this node's copy shows that the owner could create the token now.
func (ts *AdminTokens) checkOwner(owner TokenOwner) error {
	if owner.User == "" {
		return nil
	}
	r := resolver{s: ts.store}
	row, err := r.follow(owner.User, reference{Generation: owner.Generation})
	if err != nil {
		return err
	}
	c, err := r.resolve(row, nil, "")
	if err == nil {
		err = r.checkPause(c, row)
	}
	isRevoked := owner.Epoch < row.TokenEpoch
	if errors.Is(err, ErrDenied) || isRevoked {
		return ErrNoSuchToken
	}
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(c.Groups, func(g Key) bool { return g.Scope == AdminScope }) {
		return ErrNoSuchToken
	}
	return nil
}

// makeRoom deletes the token that expired first, if all has no room for another.
func (ts *AdminTokens) makeRoom(ctx context.Context, all []AdminToken) error {
	if len(all) < TokensMax {
		return nil
	}
	expired := slices.DeleteFunc(all, func(t AdminToken) bool { return !hasExpired(t.Expires, ts.clock.Confirmed()) })
	if len(expired) == 0 {
		return fmt.Errorf("%w: the cluster has %d valid admin tokens; delete one first", ErrTooMany, len(all))
	}
	oldest := slices.MinFunc(expired, func(a, b AdminToken) int { return a.Expires.Compare(b.Expires) })
	_, err := ts.deleteMatching(ctx,
		func(t tokenState) bool { return t.Name == oldest.Name && t.Expires == toMillis(oldest.Expires) })
	return err
}

// Delete revokes an admin token. Every node stops accepting it within table.LeaseDuration, except in lookups that
// skip AwaitLease. It searches this node's copy, so the caller must have caught up.
//
// Errors: ErrNoSuchToken; *quorum.Error.
func (ts *AdminTokens) Delete(ctx context.Context, name string) error {
	count, err := ts.deleteMatching(ctx, func(t tokenState) bool { return t.Name == name })
	if err == nil && count == 0 {
		err = fmt.Errorf("token %.70q: %w", name, ErrNoSuchToken)
	}
	return err
}

// deleteOwnedBy deletes the tokens of the incarnations of a user before the given generation. They have already
// stopped working, but still hold their names and count against TokensMax.
func (ts *AdminTokens) deleteOwnedBy(ctx context.Context, user KeyID, generation uint64) error {
	_, err := ts.deleteMatching(ctx,
		func(t tokenState) bool { return t.Owner.User == user && t.Owner.Generation < generation })
	return err
}

// deleteMatching deletes the matching tokens in this node's copy, and returns their number.
func (ts *AdminTokens) deleteMatching(ctx context.Context, matches func(tokenState) bool) (int, error) {
	found := map[string]tokenRow{}
	var hashes []string
	err := ts.scanTokens(func(hash string, row tokenRow) {
		if matches(row.State.Value) {
			hashes, found[hash] = append(hashes, hash), row
		}
	})
	if err != nil {
		return 0, err
	}

	for _, hash := range hashes {
		stamp, err := ts.clock.NowAfter(ctx, found[hash].State.Stamp)
		if err != nil {
			return 0, err
		}
		revoked := tokenRow{State: crdt.LWW[tokenState]{Stamp: stamp}, Born: found[hash].Born}
		if err := global.Write(ctx, ts.global, ts.table, hash, revoked); err != nil {
			return 0, err
		}
	}
	return len(hashes), nil
}

// List returns the admin tokens in this node's copy, including expired tokens.
func (ts *AdminTokens) List() (all []AdminToken, err error) {
	err = ts.scanTokens(func(_ string, row tokenRow) { all = append(all, row.toToken()) })
	return all, err
}

// scanTokens calls f with the hash and row of each token that has not been revoked.
func (ts *AdminTokens) scanTokens(f func(hash string, row tokenRow)) error {
	return global.ScanLocal(ts.global, ts.table, "", func(hash string, row tokenRow) {
		if row.State.Value.Live {
			f(hash, row)
		}
	})
}

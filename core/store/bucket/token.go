package bucket

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/store/table/replica"
)

// Limits of tokens.
const (
	// TokensMax is how many there may be.
	TokensMax = 100
	// tokenNameMax bounds a name, in bytes.
	tokenNameMax = 64
)

// tokenPrefix begins the secret of every token, so that a leaked one can be recognised.
const tokenPrefix = "granary-admin-"

// Kinds of errors of tokens.
var (
	ErrNoSuchToken  = errors.New("no such token")
	ErrTokenExists  = errors.New("a token of this name exists")
	ErrInvalidToken = errors.New("invalid token")
)

// Token lets its bearer use the admin API of every node. The nodes know only a hash of its secret.
type Token struct {
	Name    string
	Scope   string // what it allows, as the admin API names it
	Created time.Time
	Expires time.Time // zero: never
}

var kindToken = codec.Register(0x56, 1, "token row")

// tokenState is the state of a token after its latest change. Times are in ms since the Unix epoch.
type tokenState struct {
	Live    bool   `cbor:"1,keyasint,omitempty"`
	Name    string `cbor:"2,keyasint,omitempty"`
	Scope   string `cbor:"3,keyasint,omitempty"`
	Created int64  `cbor:"4,keyasint,omitempty"`
	Expires int64  `cbor:"5,keyasint,omitempty"`
}

// tokenRow is stored under the hash of the token's secret.
type tokenRow struct {
	State crdt.LWW[tokenState] `cbor:"1,keyasint"`
}

// Join implements crdt.Lattice.
func (t tokenRow) Join(o tokenRow) tokenRow { return tokenRow{State: t.State.Join(o.State)} }

func (t tokenRow) token() Token {
	s := t.State.Value
	return Token{Name: s.Name, Scope: s.Scope, Created: fromMillis(s.Created), Expires: fromMillis(s.Expires)}
}

// hashOf returns the hash of a secret. A secret has 256 random bits, so a plain hash reveals nothing of it.
func hashOf(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}

// CreateToken creates a token, and returns it with its random secret, which only the caller knows then. Of
// two concurrent calls with one name both may succeed; DeleteToken deletes both.
//
// Errors: ErrTokenExists, ErrInvalidToken; *quorum.Error.
func (s *Store) CreateToken(ctx context.Context, t Token) (made Token, secret string, err error) {
	if !printable(t.Name) || len(t.Name) > tokenNameMax {
		return t, "", fmt.Errorf("token %.70q: %w: the name must have 1 to %d printable characters", t.Name,
			ErrInvalidToken, tokenNameMax)
	}
	if err := s.Fresh(ctx); err != nil {
		return t, "", err
	}
	all, err := s.Tokens()
	if err != nil {
		return t, "", err
	}
	for _, other := range all {
		if other.Name == t.Name {
			return t, "", fmt.Errorf("token %q: %w", t.Name, ErrTokenExists)
		}
	}
	if len(all) >= TokensMax {
		return t, "", fmt.Errorf("token %q: %w: there are %d already", t.Name, ErrInvalidToken, len(all))
	}
	secret = tokenPrefix + base64.RawURLEncoding.EncodeToString(s.env.Secret(32))
	stamp, err := s.clock.Now(ctx)
	if err != nil {
		return t, "", err
	}
	row := tokenRow{crdt.LWW[tokenState]{Stamp: stamp, Value: tokenState{Live: true, Name: t.Name,
		Scope: t.Scope, Created: ms(stamp), Expires: toMillis(t.Expires)}}}
	return row.token(), secret, write(ctx, s, s.rows.tokens, hashOf(secret), row)
}

// Token finds the token of a secret in this node's rows. Call Fresh before, unless a token that was deleted
// elsewhere may do.
//
// Errors: ErrNoSuchToken, also if it has expired; of the store.
func (s *Store) Token(secret string) (Token, error) {
	row, err := local(s, s.rows.tokens, hashOf(secret))
	if err != nil {
		return Token{}, err
	}
	t := row.token()
	if !row.State.Value.Live || ended(t.Expires, s.env.Wall()) {
		return Token{}, ErrNoSuchToken
	}
	return t, nil
}

// DeleteToken revokes a token. No node accepts it for longer than table.LeaseFor after that, except for reads
// that do not call Fresh.
//
// Errors: ErrNoSuchToken; *quorum.Error.
func (s *Store) DeleteToken(ctx context.Context, name string) error {
	if err := s.Fresh(ctx); err != nil {
		return err
	}
	found := map[string]hlc.Stamp{}
	var hashes []string
	err := s.scanTokens(func(hash string, row tokenRow) {
		if row.State.Value.Name == name {
			hashes, found[hash] = append(hashes, hash), row.State.Stamp
		}
	})
	if err != nil {
		return err
	}
	for _, hash := range hashes {
		stamp, err := s.clock.After(ctx, found[hash])
		if err != nil {
			return err
		}
		revoked := tokenRow{crdt.LWW[tokenState]{Stamp: stamp}}
		if err := write(ctx, s, s.rows.tokens, hash, revoked); err != nil {
			return err
		}
	}
	if len(hashes) == 0 {
		return fmt.Errorf("token %.70q: %w", name, ErrNoSuchToken)
	}
	return nil
}

// Tokens lists the tokens that this node knows, also those that have expired.
func (s *Store) Tokens() (all []Token, err error) {
	err = s.scanTokens(func(_ string, row tokenRow) { all = append(all, row.token()) })
	return all, err
}

// scanTokens calls f for each token that was not deleted, with its hash.
func (s *Store) scanTokens(f func(hash string, row tokenRow)) error {
	return s.tables.Local(replica.GlobalPK(), func(r *replica.Reader) error {
		return s.rows.tokens.Scan(r, nil, nil, func(hash []byte, row tokenRow) bool {
			if row.State.Value.Live {
				f(string(hash), row)
			}
			return true
		})
	})
}

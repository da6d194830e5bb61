package membership

import (
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"time"

	"granary/core/lib/codec"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

// TokenTTL is how long a join token is valid.
const TokenTTL = time.Hour

// tokensMax is the maximum number of outstanding join tokens per node.
const tokensMax = 100

const tokenPrefix = "granary-join-"

// JoinToken is a join token, which admits one new node. It contains the address to connect to, the node ID to
// expect there, and the seed of the key to connect with. The issuing node stores only the corresponding
// public key.
type JoinToken struct {
	Addr   string    `cbor:"1,keyasint"`
	Node   rt.NodeID `cbor:"2,keyasint"`
	Secret []byte    `cbor:"3,keyasint"` // Ed25519 seed
	// JoinerAddr, if not empty, is the address at which the issuing node dials the new node, which then does not
	// dial Addr.
	JoinerAddr string `cbor:"4,keyasint,omitempty"`
}

// Sentinel errors for use with errors.Is.
var (
	ErrBadToken   = errors.New("malformed join token")
	ErrManyTokens = errors.New("too many join tokens are outstanding")
	// ErrInviterUnreachable indicates that no connection to the token's address could be opened. The token
	// remains valid.
	ErrInviterUnreachable = errors.New("the inviting node cannot be reached")
	// ErrInviterAbsent indicates that the issuer of a token with a JoinerAddr did not connect. The attempt has not used
	// the token, but an earlier one may have.
	ErrInviterAbsent = errors.New("the inviting node has not connected to this machine")
	ErrTokenRefused  = rpc.RegisterError("cluster.token_refused",
		errors.New("join token refused: it was used already, or has expired"))
)

// String encodes the token as a single word for use on a command line.
func (t JoinToken) String() string {
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(codec.MustMarshal(t))
}

// ParseToken parses a token encoded by JoinToken.String.
func ParseToken(s string) (JoinToken, error) {
	var t JoinToken
	body, ok := strings.CutPrefix(strings.TrimSpace(s), tokenPrefix)
	raw, err := base64.RawURLEncoding.DecodeString(body)
	if !ok || err != nil {
		return t, fmt.Errorf("%w: want %s followed by base64; copy the whole token", ErrBadToken, tokenPrefix)
	}
	if err := codec.Unmarshal(raw, &t); err != nil {
		return t, fmt.Errorf("%w: %w", ErrBadToken, err)
	}
	return t, t.validate()
}

// validate returns an error if the token is incomplete.
func (t JoinToken) validate() error {
	isTooLong := len(t.Addr) > AddrMax || len(t.JoinerAddr) > AddrMax
	if len(t.Secret) != ed25519.SeedSize || t.Addr == "" || isTooLong || t.Node.IsZero() {
		return fmt.Errorf("%w: incomplete; copy the whole token", ErrBadToken)
	}
	return nil
}

// GoString formats the token without its secret, for logs. Only String includes the secret.
func (t JoinToken) GoString() string {
	return fmt.Sprintf("cluster.Token{Addr: %q, Node: %s}", t.Addr, t.Node.Short())
}

// nodeIDFromSeed returns the public key for a seed, as a node ID.
func nodeIDFromSeed(seed []byte) rt.NodeID {
	return rt.NodeID(ed25519.NewKeyFromSeed(seed).Public().(ed25519.PublicKey))
}

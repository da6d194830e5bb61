package passkey

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/errcode"
	"granary/core/lib/rpc"
	"granary/core/rt"
)

const (
	// ChallengeLifetime is the time within which a challenge must be redeemed.
	ChallengeLifetime = 5 * time.Minute
	// RedemptionsMax is the number of unexpired challenges of one node that one user can have redeemed.
	RedemptionsMax = 20
	redeemTimeout  = 5 * time.Second
)

// A challenge consists of the issuer's node ID, the expiry on the issuer's monotonic clock, a nonce, and a MAC of
// all these and the purpose. Other nodes interpret only the node ID.
const (
	issuerBytes    = len(rt.NodeID{})
	nonceBytes     = 16
	signedBytes    = issuerBytes + 8 + nonceBytes
	challengeBytes = signedBytes + sha256.Size
)

// Errors of Redeem.
var (
	ErrChallenge = errcode.Register("passkey.challenge",
		errors.New("the request for a passkey has expired or was already answered"))
	ErrTooFrequent = errcode.Register("passkey.too_frequent", errors.New("passkeys were used too often"))
)

// Challenges issues challenges that can be redeemed once in the whole cluster. It is safe for concurrent use.
//
// Only the issuer of a challenge decides about it, so single use needs neither consensus nor synchronized clocks.
// Nothing is written to disk: a restart loses the record of redeemed challenges together with the key that makes
// them valid.
type Challenges struct {
	env      rt.Env
	endpoint *rpc.Endpoint
	members  func() []rt.NodeID

	lock     rt.Locker
	key      []byte // generated on first use
	redeemed []redemption
}

type redemption struct {
	mac    [sha256.Size]byte
	user   string
	expiry time.Duration
}

type redeemRequest struct {
	Challenge []byte `cbor:"1,keyasint"`
	Purpose   string `cbor:"2,keyasint"`
	User      string `cbor:"3,keyasint"`
}

// methodRedeem asks the node that issued a passkey challenge to check it and mark it as used.
var methodRedeem = rpc.NewMethod[redeemRequest, struct{}]("passkey.redeem", rpc.Meta)

// NewChallenges returns a node's Challenges, and installs its RPC handler. members lists the cluster's nodes.
func NewChallenges(env rt.Env, endpoint *rpc.Endpoint, members func() []rt.NodeID) *Challenges {
	c := &Challenges{env: env, endpoint: endpoint, members: members, lock: env.NewLock()}
	rpc.Handle(endpoint, methodRedeem, c.handleRedeem)
	return c
}

// Issue returns a new challenge, which is valid only for the given purpose. It keeps no record of it.
func (c *Challenges) Issue(purpose string) []byte {
	self := c.env.Self()
	signed := binary.BigEndian.AppendUint64(self[:], uint64(c.env.Now()+ChallengeLifetime))
	signed = append(signed, c.env.Secret(nonceBytes)...)
	return append(signed, c.computeMAC(signed, purpose)...)
}

func (c *Challenges) computeMAC(signed []byte, purpose string) []byte {
	c.lock.Lock()
	defer c.lock.Unlock()
	if c.key == nil {
		c.key = c.env.Secret(sha256.Size)
	}
	h := hmac.New(sha256.New, c.key)
	h.Write(signed)
	h.Write([]byte(purpose))
	return h.Sum(nil)
}

// Redeem uses up a challenge that an authenticated user has answered.
//
// Errors: ErrChallenge, also if the issuer has restarted or is unreachable; ErrTooFrequent.
// Round trips: 1 if another node has issued the challenge.
func (c *Challenges) Redeem(ctx context.Context, challenge []byte, purpose, user string) error {
	if len(challenge) < issuerBytes || !slices.Contains(c.members(), rt.NodeID(challenge)) {
		return ErrChallenge
	}
	ctx, cancel := c.endpoint.WithTimeout(ctx, redeemTimeout, rt.NodeID(challenge))
	defer cancel()
	_, err := methodRedeem.Call(ctx, c.endpoint, rt.NodeID(challenge), &redeemRequest{challenge, purpose, user})

	// The errors of package rpc name internal addresses, which do not belong on the sign-in page.
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ErrChallenge):
		return ErrChallenge
	case errors.Is(err, ErrTooFrequent):
		return ErrTooFrequent
	}
	c.env.Info("failed to redeem a passkey challenge", "user", user, "err", err)
	return fmt.Errorf("%w, or its node is offline", ErrChallenge)
}

func (c *Challenges) handleRedeem(_ context.Context, _ rt.NodeID, req *redeemRequest) (*struct{}, error) {
	if len(req.Challenge) != challengeBytes {
		return nil, ErrChallenge
	}
	signed, mac := req.Challenge[:signedBytes], req.Challenge[signedBytes:]
	if !hmac.Equal(mac, c.computeMAC(signed, req.Purpose)) {
		return nil, ErrChallenge
	}
	expiry := time.Duration(binary.BigEndian.Uint64(signed[issuerBytes:]))
	return nil, c.recordRedemption(redemption{[sha256.Size]byte(mac), req.User, expiry})
}

func (c *Challenges) recordRedemption(r redemption) error {
	c.lock.Lock()
	defer c.lock.Unlock()

	// The clock is read under the lock, so that no call considers a challenge valid whose record another has dropped.
	now := c.env.Now()
	if now >= r.expiry {
		return ErrChallenge
	}
	c.redeemed = slices.DeleteFunc(c.redeemed, func(old redemption) bool { return now >= old.expiry })

	count := 0
	for _, old := range c.redeemed {
		if old.mac == r.mac {
			return ErrChallenge
		}
		if old.user == r.user {
			count++
		}
	}
	if count >= RedemptionsMax {
		return ErrTooFrequent
	}
	c.redeemed = append(c.redeemed, r)
	return nil
}

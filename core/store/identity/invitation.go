package identity

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/crdt"
	"granary/core/lib/password"
	"granary/core/store/internal/global"
)

// Errors related to invitations.
var (
	ErrInvalidInvitation = errors.New("this invitation has expired or is no longer valid")
	ErrInvitationUsed    = errors.New("this invitation has already been used")
	ErrHasProvider       = errors.New("signs in through an OpenID provider")
)

// invitation holds the terms of an invitation. The hash of its token is part of the credentialGeneration.
type invitation struct {
	Expires int64 `cbor:"1,keyasint"`           // Unix milliseconds
	ByAdmin bool  `cbor:"2,keyasint,omitempty"` // see InviteOptions
}

// invitedUntil returns the expiry of an invitation that has not been accepted, or the zero time.
func (c credential) invitedUntil() time.Time {
	if c.hasPassword() {
		return time.Time{}
	}
	return fromMillis(c.Invitation.Value.Expires)
}

// usesProvider reports whether a user has a subject or groups at an OpenID provider.
func (k keyRow) usesProvider() bool {
	user, _ := k.toKey("")
	return len(user.Trust)+len(k.Claimed.Value.Groups) > 0
}

// Invitations issues and redeems the tokens with which people set the password of their user, for the first time or
// after a reset. It is safe for concurrent use.
type Invitations struct {
	*dependencies
	passwords *Passwords
	store     *Store // changes trust rules, and refuses invitations after a rollback
}

// InviteOptions are the arguments of Invitations.Create.
type InviteOptions struct {
	Expires time.Time
	// ByAdmin states that the inviter has AdminScope. Otherwise the user must not be in a group that has a scope,
	// neither now nor when the invitation is accepted. See also Caller.MayHaveAdminScope.
	ByAdmin bool
	// ReplaceProvider removes the user's subjects at OpenID providers, and the groups of the last sign-in there.
	ReplaceProvider bool
}

// Create returns a token with which a person can set the password of a user, once. The same write removes the user's
// credential and previous invitation, and ends the user's sessions as EndSessions does.
//
// Errors: ErrNoSuchKey, ErrInvalidKey, ErrDenied, ErrHasProvider; *quorum.Error.
func (inv *Invitations) Create(ctx context.Context, id KeyID, o InviteOptions) (token string, err error) {
	if id.Kind() != KindUser {
		return "", invalidError("only a user can be invited")
	}
	row, stamp, err := inv.keys.readKeyForChange(ctx, id)
	if err != nil {
		return "", err
	}
	k, ok := row.toKey(id)
	if !ok {
		return "", errMissing(id)
	}
	if err := inv.checkInvitee(ctx, id, row, o.ByAdmin); err != nil {
		return "", err
	}
	if err := inv.keys.reserveStamp(ctx, id, row, stamp); err != nil {
		return "", err
	}

	if row.usesProvider() {
		if !o.ReplaceProvider {
			return "", fmt.Errorf("%s %w", id, ErrHasProvider)
		}
		// The groups must not stay, because no later sign-in would update them.
		k.Trust, row.Claimed = nil, row.Claimed.Set(stamp, signInRecord{At: row.Claimed.Value.At})
		if row, err = inv.store.applyTrust(ctx, row, k, stamp); err != nil {
			return "", err
		}
	}

	// Messengers cut off punctuation at the end of a link, and the newline makes the token end in a letter.
	token = base64.RawURLEncoding.EncodeToString(append(inv.env.Secret(invitationSecretBytes), id.Name()+"\n"...))
	previous := row
	row.Credential = credential{
		Generation: credentialGeneration{stamp, hashSecret(token)},
		Invitation: crdt.LWW[invitation]{Stamp: stamp, Value: invitation{o.Expires.UnixMilli(), o.ByAdmin}},
	}
	inv.keys.endSessionsIn(&k, &row, stamp)
	if _, err := inv.keys.writeKey(ctx, k, row, stamp); err != nil {
		return "", err
	}
	inv.eraseClaimedHash(ctx, id, previous)
	return token, nil
}

// invitationSecretBytes is the number of random bytes in a token. The user's name and a newline follow them.
const invitationSecretBytes = 32

// checkInvitee refuses a disabled user, and one whose account would raise the scope of the inviter. It reads the
// groups from a quorum, because a scope may have been granted a moment ago.
func (inv *Invitations) checkInvitee(ctx context.Context, id KeyID, row keyRow, byAdmin bool) error {
	k, _ := inv.keys.currentKey(id, row)
	if k.Disabled {
		return refusal("%s is disabled", id)
	}
	if byAdmin {
		return nil
	}

	for _, groupID := range slices.Concat(k.Groups, k.Claimed) {
		group, err := inv.keys.readQuorumKey(ctx, groupID)
		if err != nil {
			return err
		}
		if group.Scope.Value != "" {
			return refusal("%s is in %s, which has a scope, so the invitation must come from an operator with the "+
				"scope admin", id, groupID)
		}
	}
	return nil
}

// Check returns the user of an invitation that can be accepted.
//
// Errors: ErrInvalidInvitation, which does not reveal whether the user exists; ErrInvitationUsed, ErrDenied;
// *quorum.Error.
func (inv *Invitations) Check(ctx context.Context, token string) (Key, error) {
	row, err := inv.findOpenInvitation(ctx, token)
	if err != nil {
		return Key{}, err
	}
	k, _ := inv.keys.currentKey(row.id, row.keyRow)
	return k, nil
}

// parseInvitation returns the user name in a token that has not been verified yet.
func parseInvitation(token string) (name string, ok bool) {
	raw, err := base64.RawURLEncoding.DecodeString(token)
	name = strings.TrimSuffix(string(raw[min(len(raw), invitationSecretBytes):]), "\n")
	return name, err == nil && CheckIdentityName(name) == nil
}

// findInvitedUser returns the row, as read from a quorum, whose latest invitation has the given token.
func (inv *Invitations) findInvitedUser(ctx context.Context, token string) (namedRow, error) {
	name, ok := parseInvitation(token)
	if !ok {
		return namedRow{}, ErrInvalidInvitation
	}
	id, hash := UserID(name), hashSecret(token)

	row, err := inv.keys.readLocalKey(id, 0)
	if err == nil && row.Credential.Generation.TokenHash != hash {
		err = inv.global.AdmitLookupMiss(ctx, "invitation of", name)
	}
	if err == nil {
		row, err = inv.keys.readQuorumKey(ctx, id)
	}
	if err == nil && row.Credential.Generation.TokenHash != hash {
		err = ErrInvalidInvitation
	}
	return namedRow{id, row}, err
}

// findOpenInvitation implements Check. It also completes an acceptance that was interrupted.
func (inv *Invitations) findOpenInvitation(ctx context.Context, token string) (namedRow, error) {
	if err := inv.store.checkSignedOut(ctx); err != nil {
		return namedRow{}, err
	}
	row, err := inv.findInvitedUser(ctx, token)
	if err != nil {
		return row, err
	}
	raw, err := inv.registers.Read(ctx, claimPrefix+string(row.id))
	if err != nil {
		return row, err
	}
	claim, err := global.DecodeRegister[invitationClaim](raw, kindInvitationClaim)

	switch {
	case err != nil:
		return row, err
	case claim.compareTo(row.keyRow) == 0:
		return row, cmp.Or(inv.completeClaim(ctx, &row, claim.Hash), ErrInvitationUsed)
	case row.Credential.hasPassword():
		return row, ErrInvitationUsed
	case !inv.env.Wall().Before(row.Credential.invitedUntil()), row.usesProvider():
		return row, ErrInvalidInvitation
	}
	return row, inv.checkInvitee(ctx, row.id, row.keyRow, row.Credential.Invitation.Value.ByAdmin)
}

// Accept sets the password of an invited user, and signs the person in. Of all calls with one token, at all nodes,
// at most one sets its password, and only that one can succeed.
//
// Errors: those of Check and password.Hasher.Hash. After a *quorum.Error the call should be repeated. If the result
// is then ErrInvitationUsed, the password of the first call works, unless another person was faster.
func (inv *Invitations) Accept(ctx context.Context, token, secret string) (Login, error) {
	row, err := inv.findOpenInvitation(ctx, token)
	if err != nil {
		return Login{}, err
	}
	hash, err := inv.passwords.hashNewPassword(ctx, secret, PasswordLengthMin, row.id.Name())
	if err != nil {
		return Login{}, err
	}

	// The register decides among the callers before any of them writes the user's row. That row is merged by
	// timestamp, so two callers that wrote it directly would both succeed. The claim contains the hash, which lets
	// any later caller finish the work of a winner that crashed here.
	winner, err := inv.claimInvitation(ctx, row, hash)
	if errors.Is(err, quorum.ErrUnknown) { // typically, a rival has completed this node's proposal
		winner, err = inv.claimInvitation(ctx, row, hash)
	}
	switch {
	case err != nil:
		return Login{}, err
	case winner.compareTo(row.keyRow) != 0:
		return Login{}, ErrInvalidInvitation
	case winner.Rule != passwordRule(hash):
		return Login{}, cmp.Or(inv.completeClaim(ctx, &row, winner.Hash), ErrInvitationUsed)
	}

	// The password is stored before the session starts. Otherwise a crash could leave a person signed in with a
	// password that does not work yet.
	if err := inv.completeClaim(ctx, &row, hash); err != nil {
		return Login{}, err
	}
	return inv.passwords.startSession(ctx, row.id, row.keyRow)
}

// claimPrefix and a user's ID name the Paxos register that holds the user's latest invitationClaim.
const claimPrefix = "invitation/"

var kindInvitationClaim = codec.Register(0x5e, 1, "invitation claim")

// invitationClaim decides which acceptance of an invitation counts. A row cannot do that, because concurrent writes
// all succeed.
type invitationClaim struct {
	UserGeneration uint64               `cbor:"1,keyasint,omitempty"`
	Generation     credentialGeneration `cbor:"2,keyasint"`
	Rule           RuleID               `cbor:"3,keyasint"` // the passwordRule of the winner
	// Hash lets any node write the winner's password to the row, should the winner crash. It is erased afterwards.
	Hash password.Hash `cbor:"4,keyasint,omitempty"`
}

// compareTo orders the claimed invitation relative to the invitation of a row.
func (c invitationClaim) compareTo(row keyRow) int {
	return cmp.Or(cmp.Compare(c.UserGeneration, row.Generation), c.Generation.compare(row.Credential.Generation))
}

// claimInvitation proposes a password for the invitation of a row, and returns the decided claim.
func (inv *Invitations) claimInvitation(ctx context.Context, row namedRow,
	hash password.Hash) (invitationClaim, error) {
	decided, err := inv.registers.Change(ctx, claimPrefix+string(row.id), func(raw []byte) ([]byte, error) {
		claim, err := global.DecodeRegister[invitationClaim](raw, kindInvitationClaim)
		if err != nil {
			return raw, err
		}
		if claim.compareTo(row.keyRow) >= 0 {
			return raw, nil
		}
		return codec.Seal(kindInvitationClaim, 1,
			invitationClaim{row.Generation, row.Credential.Generation, passwordRule(hash), hash})
	})
	if err != nil {
		return invitationClaim{}, err
	}
	return global.DecodeRegister[invitationClaim](decided, kindInvitationClaim)
}

// completeClaim writes the hash of a decided claim to the row. An erased hash has been written already.
func (inv *Invitations) completeClaim(ctx context.Context, row *namedRow, hash password.Hash) error {
	if hash == "" {
		return nil
	}
	// The timestamp is the lowest of the generation, so that a delayed write cannot undo a change of the password.
	first := crdt.LWW[password.Hash]{Stamp: row.Credential.Generation.Stamp, Value: hash}
	row.Credential.Password = row.Credential.Password.Join(first)
	if err := inv.keys.writeRow(ctx, row.id, row.keyRow); err != nil {
		return err
	}
	inv.eraseClaimedHash(ctx, row.id, row.keyRow)
	return nil
}

// eraseClaimedHash removes the hash from a claim for the row's invitation or an earlier one. A hash that is left
// grants no access, so a failure is only logged. The next reset or the deletion of the user tries again.
func (inv *Invitations) eraseClaimedHash(ctx context.Context, id KeyID, row keyRow) {
	if row.Credential.Generation.TokenHash == "" {
		return
	}
	_, err := inv.registers.Change(ctx, claimPrefix+string(id), func(raw []byte) ([]byte, error) {
		claim, err := global.DecodeRegister[invitationClaim](raw, kindInvitationClaim)
		if err != nil {
			return raw, err
		}
		if claim.Hash == "" || claim.compareTo(row) > 0 {
			return raw, nil
		}
		claim.Hash = ""
		return codec.Seal(kindInvitationClaim, 1, claim)
	})
	if err != nil {
		inv.env.Debug("failed to erase the password hash of an invitation claim", "user", id, "err", err)
	}
}

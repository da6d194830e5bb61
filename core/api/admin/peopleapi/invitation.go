package peopleapi

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin/route"
	"granary/core/store/identity"
)

// The default and the maximum lifetime of an invitation.
const (
	invitationSeconds    = 7 * 24 * 3600
	invitationSecondsMax = 30 * 24 * 3600
)

// InviteUserRequest is a request for a link with which a person sets the password of a user.
type InviteUserRequest struct {
	ValidSeconds int64 `json:"valid_seconds,omitempty"` // at most 30 days; 0 means 7 days
	// Revoke also deletes the user's access keys, share links and admin tokens. That takes at least 10 seconds.
	Revoke bool `json:"revoke,omitempty"`
	// ReplaceOpenID must be set for a user who signs in through an OpenID provider. It removes the user's trust
	// rules and the groups from the provider, and requires the scope admin.
	ReplaceOpenID bool `json:"replace_openid,omitempty"`
}

// UserInvitation is a link that works once, at any node. It cannot be retrieved later.
type UserInvitation struct {
	URL     string    `json:"url"`
	Expires time.Time `json:"expires"`
	Reset   bool      `json:"reset,omitempty"` // the user had a password
	// Kept is the number of the user's access keys, share links and admin tokens that were not revoked.
	Kept int `json:"kept,omitempty"`
	// NeedsHTTPS is set if the link has an http address on another machine, at which the node accepts no password,
	// because admin.allow_http_passwords is not set.
	NeedsHTTPS bool `json:"needs_https,omitempty"`
}

// CheckInvitationRequest names an invitation.
type CheckInvitationRequest struct {
	Token string `json:"token"` // the parameter token in the fragment of the invitation's URL
}

// InvitedUser describes an invitation that can be accepted.
type InvitedUser struct {
	User    string    `json:"user"` // the user's ID, such as user/anna
	Expires time.Time `json:"expires"`
}

// AcceptInvitationRequest is a request to set the password of an invited user.
type AcceptInvitationRequest struct {
	Token    string `json:"token"`    // the parameter token in the fragment of the invitation's URL
	Password string `json:"password"` // at least 10 characters
}

// invitationOrigin prefers the listener for members, because the invited person may be unable to reach the other.
func (h *Handler) invitationOrigin() string { return cmp.Or(h.Console.Members, h.Console.URL) }

func (h *Handler) checkInviteRequest(r route.Request, in InviteUserRequest) error {
	switch {
	case in.ValidSeconds < 0 || in.ValidSeconds > invitationSecondsMax:
		return route.BadRequest("an invitation must expire within the next 30 days")
	case h.invitationOrigin() == "":
		return route.ErrNoConsole()
	case in.ReplaceOpenID:
		return requireAdminScope(r, "replacing a sign-in through an OpenID provider")
	}
	return nil
}

// InviteUser serves POST /v1/identities/{id}/invitation.
func (h *Handler) InviteUser(r route.Request, in InviteUserRequest) (out UserInvitation, err error) {
	if err := h.checkInviteRequest(r, in); err != nil {
		return out, err
	}
	user, _, err := h.findIdentity(r)
	if err != nil {
		return out, err
	}

	valid := time.Duration(cmp.Or(in.ValidSeconds, invitationSeconds)) * time.Second
	out = UserInvitation{Expires: h.Env.Wall().Add(valid), Reset: user.HasPassword}
	token, err := h.Keys.Invitations.Create(r.Ctx, user.ID, identity.InviteOptions{
		Expires:         out.Expires,
		ByAdmin:         route.HasScope(r.HTTP, route.ScopeAdmin),
		ReplaceProvider: in.ReplaceOpenID,
	})
	if err != nil {
		return out, err
	}
	out.URL = h.invitationOrigin() + "/#invitation?token=" + token // browsers do not send the fragment
	host, isPlain := strings.CutPrefix(h.invitationOrigin(), "http://")
	out.NeedsHTTPS = isPlain && !h.AllowHTTPPasswords && !route.IsLoopbackHost(host)

	if !in.Revoke {
		out.Kept, err = h.countIssued(user.ID)
	} else if err = h.Keys.RevokeIssued(r.Ctx, user.ID); err != nil {
		err = fmt.Errorf("%s was reset, but may still have keys or links, so repeat the invitation: %w", user.ID, err)
	}
	return out, err
}

// countIssued returns the number of a user's access keys, share links and admin tokens.
func (h *Handler) countIssued(user identity.KeyID) (int, error) {
	children, err := h.Keys.Children(user)
	if err != nil {
		return 0, err
	}
	tokens, err := h.tokensOf(user)
	return len(children) + len(tokens), err
}

// tokensOf returns the sorted names of the admin tokens that a user has created, directly or through other tokens.
func (h *Handler) tokensOf(user identity.KeyID) (names []string, err error) {
	tokens, err := h.Keys.AdminTokens.List()
	for _, t := range tokens {
		if t.Owner.User == user {
			names = append(names, t.Name)
		}
	}
	slices.Sort(names)
	return names, err
}

// admitInvitation is admitPassword with a limit per address and token, because even a used token causes quorum reads.
// The store limits the reads for unknown tokens.
//
// Invitations must not share a limit with each other or with sign-ins: any page can send its visitor to the URL of a
// made-up invitation, which the console then checks.
func (h *Handler) admitInvitation(r route.Request, token string) (_ route.Request, err error) {
	if r.Ctx, err = h.admitPassword(r); err != nil {
		return r, err
	}
	return r, h.admitLogin(r, fmt.Sprintf("invitation %x", sha256.Sum256([]byte(token))))
}

// CheckInvitation serves POST /v1/invitation/check.
func (h *Handler) CheckInvitation(r route.Request, in CheckInvitationRequest) (InvitedUser, error) {
	r, err := h.admitInvitation(r, in.Token)
	if err != nil {
		return InvitedUser{}, err
	}
	user, err := h.Keys.Invitations.Check(r.Ctx, in.Token)
	return InvitedUser{string(user.ID), user.InvitedUntil}, err
}

// AcceptInvitation serves POST /v1/invitation/accept.
func (h *Handler) AcceptInvitation(r route.Request, in AcceptInvitationRequest) (LoginSession, error) {
	r, err := h.admitInvitation(r, in.Token)
	if err != nil {
		return LoginSession{}, err
	}
	login, err := h.Keys.Invitations.Accept(r.Ctx, in.Token, in.Password)
	if err != nil {
		return LoginSession{}, err
	}
	return h.openSession(r, login, nil)
}

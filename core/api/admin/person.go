package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode"

	"granary/core/s3/auth"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// creationInterval limits the keys and share links that one person creates through one node: an hour's worth at
// once, and then one per interval. Each is a row that every node stores.
const creationInterval = time.Minute

// Account describes the person who has signed in.
type Account struct {
	User   string   `json:"user"` // the user's ID, such as user/anna
	Groups []string `json:"groups,omitempty"`
	// Scope is the highest scope of the user's groups, up to that of the inviter. It is absent if the user is not
	// an operator.
	Scope    string `json:"scope,omitempty"`
	S3URL    string `json:"s3_url"`
	S3Region string `json:"s3_region"`
	// Password is set if the person has used the built-in sign-in, and not an OpenID provider.
	Password bool `json:"password,omitempty"`
}

// MyBucket is a bucket as the person who has signed in sees it.
type MyBucket struct {
	Name       string `json:"name"`
	Versioning string `json:"versioning"` // off, enabled or suspended
	// Folders lists the prefixes that the person's policies name. The empty prefix is the whole bucket.
	Folders []string `json:"folders"`
}

// CreateMyKeyRequest is a request for an access key that acts as the person who has signed in.
type CreateMyKeyRequest struct {
	Name         string `json:"name"`
	ValidSeconds int64  `json:"valid_seconds,omitempty"` // 0 means no expiry
}

// findPerson returns the person whose session is the request's bearer token, with their current groups.
func (h *Handler) findPerson(ctx context.Context, r *http.Request) (*identity.Caller, error) {
	secret := bearerSecret(r)
	if h.Accounts == nil || !identity.IsConsoleBearer(secret) {
		return nil, errNotPerson()
	}
	caller, err := h.Accounts.ConsoleCaller(ctx, secret)
	if errors.Is(err, identity.ErrInvalidSession) || errors.Is(err, identity.ErrSessionExpired) ||
		errors.Is(err, identity.ErrDenied) || errors.Is(err, identity.ErrNoSuchKey) {
		return nil, &Error{Status: http.StatusUnauthorized, Code: "unauthorized", Message: err.Error(),
			Hint: "sign in again"}
	}
	return caller, err
}

func errNotPerson() *Error {
	return &Error{Status: http.StatusForbidden, Code: "forbidden",
		Message: "this request requires the session of a person who has signed in"}
}

// groupScope returns the name of the highest scope among a person's groups, or "" if they have none.
func groupScope(c *identity.Caller) string {
	highest := -1
	for _, g := range c.Groups {
		highest = max(highest, slices.Index(Scopes, g.Scope))
	}
	if highest < 0 {
		return ""
	}
	return Scopes[highest]
}

// sessionScope is groupScope, limited to the scope of the operator who invited the person.
func sessionScope(c *identity.Caller) string {
	scope := groupScope(c)
	if scope == identity.AdminScope && !c.MayHaveAdminScope() {
		return ScopeKeys.String()
	}
	return scope
}

// authorizePerson is authorize for the session of a person. It describes the session as a token with the name of
// the user and the scope of their groups.
func (h *Handler) authorizePerson(r *http.Request, needed Scope) (t identity.AdminToken, err error) {
	c, err := h.findPerson(r.Context(), r)
	if err != nil {
		return t, err
	}
	t = identity.AdminToken{Name: string(c.Principal.ID), Scope: sessionScope(c), Owner: c.TokenOwner(),
		Created: c.Session.Expires.Add(-SessionLifetime), Expires: c.Session.Expires}
	if has, _ := ParseScope(t.Scope); needed != ScopeUser && has < needed {
		if t.Scope != groupScope(c) {
			return t, &Error{Status: http.StatusForbidden, Code: "forbidden",
				Message: "this request requires the scope admin, but " + t.Name + " was invited with the scope keys",
				Hint:    "ask an operator with the scope admin for a new invitation"}
		}
		return t, &Error{Status: http.StatusForbidden, Code: "forbidden",
			Message: fmt.Sprintf("this request requires the scope %s, which no group of %s has", needed, t.Name)}
	}
	return t, nil
}

// asPerson adapts a handler that acts for the person who has signed in.
func asPerson[In, Out any](
	handle func(*Handler, request, *identity.Caller, In) (Out, error)) func(*Handler, request, In) (Out, error) {
	return func(h *Handler, r request, in In) (out Out, err error) {
		c, err := h.findPerson(r.ctx, r.http)
		if err != nil {
			return out, err
		}
		return handle(h, r, c, in)
	}
}

func (h *Handler) accountOf(ctx context.Context, c *identity.Caller) Account {
	out := Account{User: string(c.Principal.ID), Scope: sessionScope(c), S3URL: h.Console.S3,
		S3Region: h.ProcessInfo(ctx).S3Region, Password: c.HasPassword()}
	for _, g := range c.Groups {
		out.Groups = append(out.Groups, string(g.ID))
	}
	return out
}

func (h *Handler) getMyAccount(r request, c *identity.Caller, _ NoBody) (Account, error) {
	return h.accountOf(r.ctx, c), nil
}

// endMySessions keeps the temporary credentials of the person's access keys, so that leaving the console does not
// interrupt their programs.
func (h *Handler) endMySessions(r request, c *identity.Caller, _ NoBody) (EmptyResponse, error) {
	_, err := h.Accounts.RotateKey(r.ctx, c.Principal.ID, 0)
	return EmptyResponse{}, err
}

func (h *Handler) listMyBuckets(r request, c *identity.Caller, _ NoBody) (out []MyBucket, err error) {
	all, err := h.Buckets.BucketsVisibleTo(r.ctx, c, bucket.Page{})
	for _, b := range all {
		folders := b.Folders(c)
		if len(folders) == 0 { // access comes from a grant
			folders = []string{""}
		}
		out = append(out, MyBucket{b.Name, versioningNames[b.Versioning], folders})
	}
	return out, err
}

// presignMyURL signs an S3 request with temporary credentials of the person. It checks no permission, because the
// S3 endpoint does so when the URL is used. The URL does not outlast the person's session.
func (h *Handler) presignMyURL(r request, c *identity.Caller, q PresignQuery) (out PresignedRequest, err error) {
	if q.Key != "" {
		return out, badRequest("key=%.40q: the request is signed as %s", q.Key, c.Principal.ID)
	}
	valid := min(time.Duration(cmp.Or(q.Seconds, 60))*time.Second, c.Session.Expires.Sub(h.Env.Wall()))
	q.Seconds = uint32(max(valid/time.Second, 1))
	return h.presignWith(r, q, func(expires time.Time) (auth.Signer, error) {
		if q.Op == "zip" || q.Op == "zip-selection" { // such a download ends when its credentials expire
			expires = c.Session.Expires
		}
		s, err := h.Accounts.IssueSession(c.Principal, identity.Session{Use: identity.UseS3,
			Expires: expires, Name: "console", Rule: c.Session.Rule})
		return auth.Signer{Key: auth.KeyID(s.ID), Secret: auth.Secret(s.Secret), Token: s.Token}, err
	})
}

// admitCreation counts a new key or share link against a person's rate limit.
func (h *Handler) admitCreation(c *identity.Caller) error {
	if _, ok := h.creations.Reserve(string(c.Principal.ID), int(creationInterval/time.Second), 0); !ok {
		return &Error{Status: http.StatusTooManyRequests, Code: "slow_down", Hint: "try again in a minute",
			Message: fmt.Sprintf("a user can create %d keys and share links in an hour", time.Hour/creationInterval)}
	}
	return nil
}

// childrenOf returns a person's access keys or share links.
func (h *Handler) childrenOf(c *identity.Caller, kind identity.Kind) ([]identity.Key, error) {
	all, err := h.Accounts.Children(c.Principal.ID)
	return slices.DeleteFunc(all, func(k identity.Key) bool { return k.Kind() != kind }), err
}

// deleteChild deletes one of a person's access keys or share links. The error for another's equals that for an
// unknown ID.
func (h *Handler) deleteChild(r request, c *identity.Caller, kind identity.Kind) (EmptyResponse, error) {
	id := identity.KeyID(r.http.PathValue("id"))
	k, err := h.Accounts.Key(r.ctx, id)
	if err != nil && !errors.Is(err, identity.ErrKeyExpired) && !errors.Is(err, identity.ErrNoSuchKey) {
		return EmptyResponse{}, err
	}
	if k.Parent != c.Principal.ID || k.Kind() != kind {
		return EmptyResponse{}, &Error{Status: http.StatusNotFound, Code: "no_such_key",
			Message: fmt.Sprintf("%s has no %s %.40q", c.Principal.ID, kind, id)}
	}
	return EmptyResponse{}, h.Accounts.DeleteKey(r.ctx, id)
}

func (h *Handler) listMyKeys(_ request, c *identity.Caller, _ NoBody) (out []Key, err error) {
	all, err := h.childrenOf(c, identity.KindAccessKey)
	for _, k := range all {
		out = append(out, h.keyOf(k))
	}
	return out, err
}

func (h *Handler) createMyKey(r request, c *identity.Caller, in CreateMyKeyRequest) (Key, error) {
	expires, err := h.expiryAfter(in.ValidSeconds)
	if err == nil && (in.Name == "" || strings.ContainsFunc(in.Name, unicode.IsControl)) {
		err = badRequest("the key needs a name without control characters")
	}
	denial := c.CheckIssuing(h.describeConnection(r), c.ID(), policy.CreateAccessKey, policy.CreateServiceAccount)
	if err := cmp.Or(err, denial, h.admitCreation(c)); err != nil {
		return Key{}, err
	}
	k, err := h.Accounts.PutKey(r.ctx, identity.Key{Parent: c.Principal.ID, Name: in.Name, Expires: expires})
	return h.keyWithSecret(k), err
}

func (h *Handler) deleteMyKey(r request, c *identity.Caller, _ NoBody) (EmptyResponse, error) {
	return h.deleteChild(r, c, identity.KindAccessKey)
}

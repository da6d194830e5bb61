package peopleapi

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"granary/core/api/admin/route"
	"granary/core/lib/limit"
	"granary/core/lib/password"
	"granary/core/store/identity"
)

// PasswordLoginRequest is a request to sign in with a password.
type PasswordLoginRequest struct {
	Name     string `json:"name"` // the user's name, such as anna
	Password string `json:"password"`
	Device   string `json:"device,omitempty"` // from the user's previous session on this client
}

// ChangePasswordRequest is a request to change the password of the person who has signed in.
type ChangePasswordRequest struct {
	Current string `json:"current"`
	New     string `json:"new"` // at least 10 characters
}

// isSecure reports whether a request may carry a password. The daemon sets r.TLS if a trusted proxy reports HTTPS.
func (h *Handler) isSecure(r *http.Request) bool {
	if r.TLS != nil || h.AllowHTTPPasswords {
		return true
	}

	if r.Header.Get("X-Forwarded-Proto") != "" { // the proxy has reported HTTP, or is not trusted
		return false
	}

	// A proxy on this machine connects over loopback too, and need not add any header. The Origin that the browser
	// has sent then shows that the page was loaded over the network.
	if origin, err := url.Parse(r.Header.Get("Origin")); err == nil && route.IsLoopbackHost(origin.Host) {
		r = r.Clone(r.Context())
		r.Header.Del("Origin")
	}
	return route.IsAddressedToLoopback(r)
}

// admitPassword checks that a request may carry a password or an invitation. The returned context names the
// client's address, for the limits on attempts.
func (h *Handler) admitPassword(r route.Request) (context.Context, error) {
	if !h.isSecure(r.HTTP) {
		return nil, &route.Error{
			Status:  http.StatusForbidden,
			Code:    "https_required",
			Message: "passwords are accepted only over HTTPS",
			Hint:    "the operator must configure a certificate, or list the HTTPS proxy in s3.trusted_proxies",
		}
	}
	return limit.WithClient(r.Ctx, limit.ClientFrom(limit.ContextForRequest(r.HTTP))), nil
}

// userName undoes the capital letter and the space that the keyboard of a phone adds.
func (in PasswordLoginRequest) userName() string { return lowerASCII(strings.TrimSpace(in.Name)) }

// LoginWithPassword serves POST /v1/login/password.
func (h *Handler) LoginWithPassword(r route.Request, in PasswordLoginRequest) (LoginSession, error) {
	ctx, err := h.admitPassword(r)
	if err != nil {
		return LoginSession{}, err
	}
	login, err := h.Keys.Passwords.SignIn(ctx, in.userName(), in.Password, in.Device)
	if errors.Is(err, password.ErrWrong) {
		refusal := route.ToError(err)
		refusal.Message = "the user name or the password is wrong"
		return LoginSession{}, refusal
	} else if err != nil {
		return LoginSession{}, err
	}
	return h.openSession(r, login, nil)
}

// auditedUser returns the user whom a sign-in names. An unknown name is omitted, because it may be a password that
// was typed into the wrong field.
func (h *Handler) auditedUser(in PasswordLoginRequest) string {
	if identity.CheckIdentityName(in.userName()) != nil {
		return ""
	}
	user, _ := h.Keys.LocalKey(identity.UserID(in.userName()))
	return string(user.ID)
}

// confirmPassword verifies the password of a person again, so that a stolen session cannot take over the account.
func (h *Handler) confirmPassword(r route.Request, c *identity.Caller, secret string) error {
	ctx, err := h.admitPassword(r)
	if err != nil {
		return err
	}
	return h.Keys.Passwords.Confirm(ctx, c, secret)
}

// ChangeMyPassword serves POST /v1/my/password.
func (h *Handler) ChangeMyPassword(r route.Request, c *identity.Caller, in ChangePasswordRequest) (
	LoginSession, error) {
	if err := h.confirmPassword(r, c, in.Current); err != nil {
		return LoginSession{}, err
	}
	// Each change is a write to all nodes.
	if _, ok := h.Limits.creations.Reserve("password of "+string(c.ID()), int(5*time.Minute/time.Second), 0); !ok {
		return LoginSession{}, route.SlowDown("too many changes of the password", "try again in five minutes")
	}
	login, err := h.Keys.Passwords.Change(r.Ctx, c, in.New)
	if err != nil {
		return LoginSession{}, err
	}
	return h.openSession(r, login, c)
}

package admin

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"granary/core/lib/limit"
	"granary/core/lib/oidc"
	"granary/core/store/identity"
)

// Limits of sign-in, which is open to unauthenticated clients.
const (
	// openBodyMax is the maximum size of the body of a request that needs no token, in bytes.
	openBodyMax = 8 << 10
	// loginBurst is how many codes one address may redeem at once. After that, it may redeem one per second.
	loginBurst = 60
)

// LoginOptions describes how people can sign in to the console.
type LoginOptions struct {
	Provider string `json:"provider,omitempty"` // name of the provider; absent if single sign-on is not set up
	// ConsoleURL is the origin to which the provider sends people back, and at which they must start.
	ConsoleURL string `json:"console_url,omitempty"`
	// HTTPPasswords is set if the node accepts passwords from other machines without HTTPS.
	HTTPPasswords bool `json:"http_passwords,omitempty"`
	// PasskeyURL is the origin at which the node accepts passkeys. It is absent if there is none.
	PasskeyURL string `json:"passkey_url,omitempty"`
}

// StartLoginRequest is a request to start a sign-in at the OpenID provider.
type StartLoginRequest struct {
	// Verifier is a PKCE code verifier: a random secret of 43 to 128 URL-safe characters, which the client keeps.
	Verifier string `json:"verifier"`
}

// LoginRedirect is the provider's sign-in page.
type LoginRedirect struct {
	URL string `json:"url"`
	// State must equal the parameter state with which the provider redirects back. The client checks that.
	State string `json:"state"`
}

// FinishLoginRequest is a request to exchange a provider's authorization code for a session.
type FinishLoginRequest struct {
	Code     string `json:"code"`
	Verifier string `json:"verifier"` // the verifier that started the sign-in
}

// LoginSession is the session of a person who has signed in. It is valid at every node.
type LoginSession struct {
	Account
	Subject string    `json:"subject"` // the person's ID at the provider, or empty
	Secret  string    `json:"secret"`  // the bearer token
	Expires time.Time `json:"expires"`
	// Device is a token to keep after signing out, and to send with the next password. The wrong guesses of others
	// then cannot lock this client out.
	Device string `json:"device,omitempty"`
}

// findLoginProvider returns the provider with a client ID. ok is false if there is none.
func findLoginProvider(all []identity.Provider) (p identity.Provider, ok bool) {
	if i := slices.IndexFunc(all, func(p identity.Provider) bool { return p.ClientID != "" }); i >= 0 {
		return all[i], true
	}
	return p, false
}

// getLoginOptions reads only this node's copy, so that the sign-in page also loads without a quorum.
func (h *Handler) getLoginOptions(request, NoBody) (LoginOptions, error) {
	if h.Accounts == nil {
		return LoginOptions{}, nil
	}
	out := LoginOptions{HTTPPasswords: h.AllowHTTPPasswords, PasskeyURL: h.passkeyURL()}
	all, err := h.Accounts.Providers()
	if p, ok := findLoginProvider(all); ok {
		out.Provider, out.ConsoleURL = p.Name, h.Console.URL
	}
	return out, err
}

// loginApplication returns the console's registration at the provider, and the claim that names new users. The
// redirect URI comes from the configuration, never from the request.
func (h *Handler) loginApplication(r request) (app oidc.Application, usernameClaim string, err error) {
	all, err := h.currentProviders(r.ctx)
	if err != nil {
		return app, "", err
	}
	p, ok := findLoginProvider(all)
	if !ok || h.Console.URL == "" {
		return app, "", &Error{Status: http.StatusConflict, Code: "sign_in_not_configured",
			Message: "single sign-on is not set up", Hint: "see granary provider add --help"}
	}
	return oidc.Application{Provider: oidc.Provider{Issuer: p.Issuer, JWKS: p.JWKS}, ClientID: p.ClientID,
			ClientSecret: p.ClientSecret, Scopes: p.Scopes, RedirectURL: h.Console.URL + "/"},
		cmp.Or(p.UsernameClaim, "preferred_username"), nil
}

func (h *Handler) startLogin(r request, in StartLoginRequest) (out LoginRedirect, err error) {
	app, _, err := h.loginApplication(r)
	if err == nil {
		out.URL, out.State, err = h.OIDC.StartSignIn(r.ctx, app, in.Verifier)
	}
	return out, h.hideProviderError(err)
}

// hideProviderError logs why the provider is unusable, and returns an error without that cause. It can name internal
// addresses, and the client is not authenticated.
func (h *Handler) hideProviderError(err error) error {
	if !errors.Is(err, oidc.ErrProvider) {
		return err
	}
	h.Env.Warn("sign-in failed", "err", err)
	return fmt.Errorf("%w: the node's log has the reason", oidc.ErrProvider)
}

// admitLogin counts an unauthenticated request against the rate limit of its address.
func (h *Handler) admitLogin(r request) error {
	if _, ok := h.logins.Reserve(limit.ClientFrom(limit.ContextForRequest(r.http)).Address, 1, 0); !ok {
		return &Error{Status: http.StatusTooManyRequests, Code: "slow_down",
			Message: "too many sign-ins from this address", Hint: "try again in a minute"}
	}
	return nil
}

func (h *Handler) finishLogin(r request, in FinishLoginRequest) (out LoginSession, err error) {
	if err := h.admitLogin(r); err != nil {
		return out, err
	}
	app, usernameClaim, err := h.loginApplication(r)
	if err != nil {
		return out, err
	}
	claims, err := h.OIDC.FinishSignIn(r.ctx, app, in.Code, in.Verifier)
	if err != nil {
		return out, h.hideProviderError(err)
	}
	name := lowerASCII(claims.Text(usernameClaim))
	if identity.IsUnverifiedClaim(claims, usernameClaim) { // a name comes with the folders that policies give to it
		name = ""
	}
	user, rule, err := h.Accounts.SignIn(r.ctx, app.Issuer, claims, name)
	if err != nil {
		h.Env.Info("sign-in refused", "issuer", app.Issuer, "subject", claims.Text("sub"), "err", err)
		return out, err
	}
	out, err = h.openSession(r, identity.Login{User: user, Rule: rule})
	out.Subject = claims.Text("sub")
	return out, err
}

// admitSession counts a sign-in against the rate limit of its user. Each sign-out is a write to all nodes, and must
// never be refused, so the sign-ins that precede it are limited. A new password starts a new count, because it is
// already stored, and a refusal would suggest otherwise.
func (h *Handler) admitSession(login identity.Login) error {
	budget := fmt.Sprintf("sign-in of %s by %s", login.User.ID, login.Rule)
	if _, ok := h.creations.Reserve(budget, int(creationInterval/time.Second), 0); !ok {
		return &Error{Status: http.StatusTooManyRequests, Code: "slow_down",
			Message: "too many sign-ins of " + string(login.User.ID), Hint: "try again in a minute"}
	}
	return nil
}

// openSession returns a console session for a person who has authenticated.
func (h *Handler) openSession(r request, login identity.Login) (out LoginSession, err error) {
	if err := h.admitSession(login); err != nil {
		return out, err
	}
	credentials, err := h.Accounts.IssueSession(login.User, identity.Session{Use: identity.UseConsole,
		Expires: h.Env.Wall().Add(SessionLifetime), Rule: login.Rule})
	if err != nil {
		return out, err
	}
	caller, err := h.Accounts.ConsoleCaller(r.ctx, credentials.Bearer())
	if err != nil {
		return out, err
	}
	return LoginSession{Account: h.accountOf(r.ctx, caller), Secret: credentials.Bearer(),
		Expires: credentials.Expires, Device: login.Device}, nil
}

// lowerASCII converts only ASCII letters to lower case. strings.ToLower would also turn the Kelvin sign into k, and
// so give a person a name that the provider reserves for another.
func lowerASCII(s string) string {
	return strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' {
			r += 'a' - 'A'
		}
		return r
	}, s)
}

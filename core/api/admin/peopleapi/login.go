package peopleapi

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin/route"
	"granary/core/lib/limit"
	"granary/core/lib/oidc"
	"granary/core/lib/passkey"
	"granary/core/rt"
	"granary/core/store/identity"
)

// loginBurst is how many codes one address may redeem at once. After that, it may redeem one per second.
const loginBurst = 60

// Limits holds the rate limits of one node on sign-ins and on what people create.
type Limits struct {
	logins    *limit.Limiter // sign-ins by address
	creations *limit.Limiter // keys, share links and sessions by user
}

// NewLimits returns rate limits that have counted no request yet.
func NewLimits(env rt.Env) Limits {
	return Limits{
		logins:    limit.NewLimiter(env, 1, loginBurst*time.Second),
		creations: limit.NewLimiter(env, 1, time.Hour),
	}
}

// LoginOptions describes how people can sign in to the console.
type LoginOptions struct {
	Provider string `json:"provider,omitempty"` // name of the provider; absent if single sign-on is not set up
	// ConsoleURL is the origin to which the provider sends people back, and at which they must start.
	ConsoleURL string `json:"console_url,omitempty"`
	// MembersOnly is set at the listener for members, which accepts neither admin tokens nor sign-in links.
	MembersOnly bool `json:"members_only,omitempty"`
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
	Subject string `json:"subject"` // the person's ID at the provider, or empty
	Secret  string `json:"secret"`  // the bearer token
	// Expires is the latest end of the session. It also ends after 30 days without a request, and loses its scope
	// after 12 hours.
	Expires time.Time `json:"expires"`
	// Device is a token to keep after signing out, and to send with the next password. The wrong guesses of others
	// then cannot lock this client out.
	Device string `json:"device,omitempty"`
}

// listenerURL returns the configured origin of the listener that has received a request, or "" if there is none.
func (h *Handler) listenerURL(r route.Request) string {
	if route.IsMembersListener(r.Ctx) {
		return h.Console.Members
	}
	return h.Console.URL
}

// findLoginProvider returns the provider with a client ID. ok is false if there is none.
func findLoginProvider(all []identity.Provider) (p identity.Provider, ok bool) {
	if i := slices.IndexFunc(all, func(p identity.Provider) bool { return p.ClientID != "" }); i >= 0 {
		return all[i], true
	}
	return p, false
}

// GetLoginOptions reads only this node's copy, so that the sign-in page also loads without a quorum.
func (h *Handler) GetLoginOptions(r route.Request, _ route.NoBody) (LoginOptions, error) {
	party, _ := passkey.NewRelyingParty(h.listenerURL(r)) // empty if this node accepts no passkeys
	out := LoginOptions{
		HTTPPasswords: h.AllowHTTPPasswords,
		PasskeyURL:    party.Origin,
		MembersOnly:   route.IsMembersListener(r.Ctx),
	}
	all, err := h.Keys.Providers.List()
	if p, ok := findLoginProvider(all); ok {
		out.Provider, out.ConsoleURL = p.Name, h.listenerURL(r)
	}
	return out, err
}

// loginApplication returns the console's registration at the provider, and the claim that names new users. The
// redirect URI comes from the configuration, never from the request.
func (h *Handler) loginApplication(r route.Request) (app oidc.Application, usernameClaim string, err error) {
	all, err := h.currentProviders(r.Ctx)
	if err != nil {
		return app, "", err
	}
	p, ok := findLoginProvider(all)
	if !ok || h.listenerURL(r) == "" {
		return app, "", &route.Error{
			Status:  http.StatusConflict,
			Code:    "sign_in_not_configured",
			Message: "single sign-on is not set up",
			Hint:    "see granary provider add --help",
		}
	}
	return oidc.Application{
			Provider:     oidc.Provider{Issuer: p.Issuer, JWKS: p.JWKS},
			ClientID:     p.ClientID,
			ClientSecret: p.ClientSecret,
			Scopes:       p.Scopes,
			RedirectURL:  h.listenerURL(r) + "/",
		},
		cmp.Or(p.UsernameClaim, "preferred_username"), nil
}

// StartLogin serves POST /v1/login.
func (h *Handler) StartLogin(r route.Request, in StartLoginRequest) (out LoginRedirect, err error) {
	app, _, err := h.loginApplication(r)
	if err == nil {
		out.URL, out.State, err = h.OIDC.StartSignIn(r.Ctx, app, in.Verifier)
	}
	return out, err
}

// admitLogin counts an unauthenticated request against the rate limit of its address for one way of signing in.
func (h *Handler) admitLogin(r route.Request, method string) error {
	budget := method + " from " + limit.ClientFrom(limit.ContextForRequest(r.HTTP)).Address
	if _, ok := h.Limits.logins.Reserve(budget, 1, 0); !ok {
		return route.SlowDown("too many sign-ins from this address", "try again in a minute")
	}
	return nil
}

// FinishLogin serves POST /v1/login/finish.
func (h *Handler) FinishLogin(r route.Request, in FinishLoginRequest) (out LoginSession, err error) {
	if err := h.admitLogin(r, "provider"); err != nil {
		return out, err
	}
	app, usernameClaim, err := h.loginApplication(r)
	if err != nil {
		return out, err
	}
	claims, err := h.OIDC.FinishSignIn(r.Ctx, app, in.Code, in.Verifier)
	if err != nil {
		return out, err
	}

	name := lowerASCII(claims.Text(usernameClaim))
	if identity.IsUnverifiedClaim(claims, usernameClaim) { // a name comes with the folders that policies give to it
		name = ""
	}
	user, rule, err := h.Keys.SingleSignOn.SignIn(r.Ctx, app.Issuer, claims, name)
	if err != nil {
		h.Env.Info("sign-in refused", "issuer", app.Issuer, "subject", claims.Text("sub"), "err", err)
		return out, err
	}

	if err := h.Keys.StartSignInLimit(r.Ctx); err != nil { // a daily job tries again
		h.Env.Warn("failed to start the limit on the time between sign-ins", "err", err)
	}
	out, err = h.openSession(r, identity.Login{User: user, Rule: rule}, nil)
	out.Subject = claims.Text("sub")
	return out, err
}

// admitSession counts a sign-in against the rate limit of its user. Each sign-out is a write to all nodes, and must
// never be refused, so the sign-ins that precede it are limited. A new password starts a new count, because it is
// already stored, and a refusal would suggest otherwise.
func (h *Handler) admitSession(login identity.Login) error {
	budget := fmt.Sprintf("sign-in of %s by %s", login.User.ID, login.Rule)
	if _, ok := h.Limits.creations.Reserve(budget, int(creationInterval/time.Second), 0); !ok {
		return route.SlowDown("too many sign-ins of "+string(login.User.ID), "try again in a minute")
	}
	return nil
}

// openSession returns a console session for a person who has authenticated. previous is the caller if the request
// was authorized by a session, and otherwise nil.
func (h *Handler) openSession(r route.Request, login identity.Login, previous *identity.Caller) (out LoginSession,
	err error) {
	if err := h.admitSession(login); err != nil {
		return out, err
	}
	credentials, err := h.Keys.ConsoleSessions.Open(login, route.SessionName(r.Ctx, previous))
	if err != nil {
		return out, err
	}
	caller, err := h.Keys.ConsoleSessions.Authenticate(r.Ctx, credentials.Bearer())
	if err != nil {
		return out, err
	}
	return LoginSession{
		Account: h.accountOf(r.Ctx, caller),
		Secret:  credentials.Bearer(),
		Expires: credentials.Expires,
		Device:  login.Device,
	}, nil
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

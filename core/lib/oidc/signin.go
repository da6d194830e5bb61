package oidc

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// Application is the registration of a confidential client at a provider.
type Application struct {
	Provider
	ClientID, ClientSecret string
	// Scopes are requested in addition to openid. If there are none, defaultScopes apply.
	Scopes      []string
	RedirectURL string
}

// verifierSyntax is the syntax of a code verifier in RFC 7636, section 4.1.
var verifierSyntax = regexp.MustCompile(`^[A-Za-z0-9._~-]{43,128}$`)

// hashVerifier derives a value from a verifier. The empty label yields the code challenge of the method S256.
func hashVerifier(label, verifier string) string {
	sum := sha256.Sum256([]byte(label + verifier))
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

const (
	labelState = "granary state\n"
	labelNonce = "granary nonce\n"
)

// signInMetadata checks the syntax of a verifier, and returns the metadata of the application's provider.
func (c *Client) signInMetadata(ctx context.Context, app Application, verifier string) (*metadata, error) {
	if !verifierSyntax.MatchString(verifier) {
		return nil, fmt.Errorf("%w: the verifier must have 43 to 128 URL-safe characters", ErrSignIn)
	}
	return c.cachedMetadata(ctx, app.Provider, func(*metadata) bool { return true })
}

// keycloakIssuer matches the issuer URL of a Keycloak realm.
var keycloakIssuer = regexp.MustCompile(`/realms/[^/]+/?$`)

// defaultScopes returns profile and email, and groups if the provider offers it. Keycloak offers the scopes of all its
// clients, refuses those of another client, and applies a client's default scopes without being asked.
func defaultScopes(issuer string, offered []string) []string {
	if slices.Contains(offered, "groups") && !keycloakIssuer.MatchString(issuer) {
		return []string{"profile", "email", "groups"}
	}
	return []string{"profile", "email"}
}

// StartSignIn returns the provider's URL at which a person signs in, and the state with which the provider will
// redirect the browser back. verifier is a random secret that the browser keeps for FinishSignIn.
//
// Errors: ErrSignIn, ErrProvider.
func (c *Client) StartSignIn(ctx context.Context, app Application, verifier string) (target, state string, err error) {
	m, err := c.signInMetadata(ctx, app, verifier)
	if err == nil {
		err = checkEndpoint(m.Authorization)
	}
	if err != nil {
		return "", "", err
	}

	scopes := slices.DeleteFunc(slices.Clone(app.Scopes), func(s string) bool { return s == "openid" })
	if len(app.Scopes) == 0 {
		scopes = defaultScopes(app.Issuer, m.Scopes)
	}

	state, separator := hashVerifier(labelState, verifier), "?"
	if strings.Contains(m.Authorization, "?") {
		separator = "&"
	}

	return m.Authorization + separator + url.Values{
		"response_type":         {"code"},
		"client_id":             {app.ClientID},
		"redirect_uri":          {app.RedirectURL},
		"scope":                 {strings.Join(append([]string{"openid"}, scopes...), " ")},
		"state":                 {state},
		"nonce":                 {hashVerifier(labelNonce, verifier)},
		"code_challenge":        {hashVerifier("", verifier)},
		"code_challenge_method": {"S256"},
	}.Encode(), state, nil
}

// FinishSignIn redeems an authorization code, and returns the claims of the verified ID token. It adds those
// claims of the UserInfo endpoint that the token lacks, since some providers list names and groups only there.
//
// Errors: ErrSignIn, ErrInvalidToken, ErrExpiredToken, ErrProvider.
func (c *Client) FinishSignIn(ctx context.Context, app Application, code, verifier string) (Claims, error) {
	m, err := c.signInMetadata(ctx, app, verifier)
	if err != nil {
		return nil, err
	}
	idToken, accessToken, err := c.redeemCode(ctx, m.Token, app, code, verifier)
	if err != nil {
		return nil, err
	}

	t, err := ParseToken(idToken)
	if err != nil {
		return nil, err
	}

	claims, err := c.Verify(ctx, app.Provider, t, app.ClientID)
	switch {
	case err != nil:
		return nil, err
	case claims.Text("nonce") != hashVerifier(labelNonce, verifier):
		return nil, fmt.Errorf("%w: its nonce belongs to another sign-in", ErrInvalidToken)
	case claims["azp"] != nil && claims.Text("azp") != app.ClientID:
		return nil, fmt.Errorf("%w: it was issued to the client %.200v", ErrInvalidToken, claims["azp"])
	case m.UserInfo == "" || accessToken == "":
		return claims, nil
	}

	var info Claims
	if err := c.getJSON(ctx, m.UserInfo, "Bearer "+accessToken, &info); err != nil {
		return nil, err
	}

	// The UserInfo response is not signed, so its subject must match the token's, and the token's claims take
	// precedence (OpenID Connect Core, section 5.3.2).
	if info.Text("sub") != claims.Text("sub") {
		return nil, fmt.Errorf("%w: its UserInfo endpoint describes another subject than the ID token", ErrProvider)
	}
	maps.Copy(info, claims)
	return info, nil
}

// redeemCode exchanges an authorization code for tokens, and authenticates by client_secret_basic.
func (c *Client) redeemCode(ctx context.Context, endpoint string, app Application, code, verifier string) (
	idToken, accessToken string, err error) {
	form := url.Values{
		"grant_type":    {"authorization_code"},
		"code":          {code},
		"code_verifier": {verifier},
		"redirect_uri":  {app.RedirectURL},
	}
	authorization := "Basic " + base64.StdEncoding.EncodeToString(
		[]byte(url.QueryEscape(app.ClientID)+":"+url.QueryEscape(app.ClientSecret)))
	if app.ClientSecret == "" { // a public client
		authorization = ""
		form.Set("client_id", app.ClientID)
	}

	status, body, err := c.send(ctx, endpoint, authorization, form.Encode())
	if err != nil {
		return "", "", err
	}

	var out struct {
		IDToken     string `json:"id_token"`
		AccessToken string `json:"access_token"`
		Error       string `json:"error"`
		Description string `json:"error_description"`
	}

	switch err := json.Unmarshal(body, &out); {
	case err == nil && out.Error != "":
		return "", "", fmt.Errorf("%w: the provider refused the code with %.80q: %.200s", ErrSignIn, out.Error,
			out.Description)
	case err != nil || status != http.StatusOK || out.IDToken == "":
		return "", "", fmt.Errorf("%w: %s returned status %d and no ID token", ErrProvider, endpoint, status)
	}
	return out.IDToken, out.AccessToken, nil
}

package outside

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"time"
)

// Provider simulates an OpenID provider with one client. It signs with Ed25519, whose signatures are deterministic,
// and builds its tokens without the library that verifies them.
type Provider struct {
	Issuer                 string           // an https URL without a path
	Now                    func() time.Time // the provider's clock
	ClientID, ClientSecret string
	// KeyGeneration selects the signing key. Incrementing it rotates the key.
	KeyGeneration int
	// Down makes every request fail with status 503.
	Down bool
	// Requests counts the requests received.
	Requests int

	grants []*grant
}

// grant is an authorization by a person. Its index in Provider.grants is both its code and its access token.
type grant struct {
	request  url.Values
	claims   map[string]any
	redeemed bool
}

var encode = base64.RawURLEncoding.EncodeToString

func encodeJSON(v any) []byte {
	raw, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return raw
}

// signingKey returns the current key and its ID.
func (p *Provider) signingKey() (ed25519.PrivateKey, string) {
	id := fmt.Sprint("key-", p.KeyGeneration)
	seed := sha256.Sum256([]byte(p.Issuer + id))
	return ed25519.NewKeyFromSeed(seed[:]), id
}

// JWKS returns the provider's JSON Web Key Set. Like real ones, it also has a key that is not for signatures.
func (p *Provider) JWKS() string {
	key, id := p.signingKey()
	return string(encodeJSON(map[string]any{"keys": []map[string]string{
		{"kty": "OKP", "crv": "X25519", "use": "enc", "x": encode(make([]byte, 32))},
		{"kty": "OKP", "crv": "Ed25519", "kid": id, "x": encode(key.Public().(ed25519.PublicKey))}}}))
}

// Sign returns a token with the given claims. By default it names this issuer and expires in five minutes. A nil
// value removes a claim.
func (p *Provider) Sign(claims map[string]any) string {
	all := map[string]any{"iss": p.Issuer, "exp": p.Now().Add(5 * time.Minute).Unix()}
	maps.Copy(all, claims)
	maps.DeleteFunc(all, func(_ string, value any) bool { return value == nil })
	key, id := p.signingKey()
	signed := encode(encodeJSON(map[string]string{"alg": "EdDSA", "kid": id})) + "." + encode(encodeJSON(all))
	return signed + "." + encode(ed25519.Sign(key, []byte(signed)))
}

// Authorize acts as the person who signs in at an authorization URL, and returns the authorization code. The ID
// token gets only the claim sub, and the UserInfo endpoint returns all claims.
func (p *Provider) Authorize(target string, claims map[string]any) (code string) {
	u, err := url.Parse(target)
	if err != nil {
		panic(err)
	}
	p.grants = append(p.grants, &grant{request: u.Query(), claims: claims})
	return fmt.Sprint(len(p.grants) - 1)
}

// findGrant returns the grant that a text names according to a format, or nil.
func (p *Provider) findGrant(text, format string) *grant {
	var i uint
	if _, err := fmt.Sscanf(text, format, &i); err != nil || i >= uint(len(p.grants)) {
		return nil
	}
	return p.grants[i]
}

// ServeHTTP serves discovery, the key set, and the token and UserInfo endpoints.
func (p *Provider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.Requests++
	g := p.findGrant(r.Header.Get("Authorization"), "Bearer %d")
	switch {
	case p.Down:
		w.WriteHeader(http.StatusServiceUnavailable)
	case r.URL.Path == "/.well-known/openid-configuration":
		w.Write(encodeJSON(map[string]string{
			"issuer":                 p.Issuer,
			"authorization_endpoint": p.Issuer + "/authorize",
			"token_endpoint":         p.Issuer + "/token",
			"userinfo_endpoint":      p.Issuer + "/userinfo",
			"jwks_uri":               p.Issuer + "/keys",
		}))
	case r.URL.Path == "/keys":
		fmt.Fprint(w, p.JWKS())
	case r.URL.Path == "/token":
		p.redeemCode(w, r)
	case r.URL.Path == "/userinfo" && g != nil && g.redeemed:
		w.Write(encodeJSON(g.claims))
	default:
		w.WriteHeader(http.StatusNotFound)
	}
}

// redeemCode serves the token endpoint. It checks the verifier only if the authorization had a challenge.
func (p *Provider) redeemCode(w http.ResponseWriter, r *http.Request) {
	id, secret, _ := r.BasicAuth()
	body, _ := io.ReadAll(r.Body)
	form, _ := url.ParseQuery(string(body)) // a malformed form names no grant
	g, challenge := p.findGrant(form.Get("code"), "%d"), sha256.Sum256([]byte(form.Get("code_verifier")))
	if g == nil || g.redeemed || id != p.ClientID || secret != p.ClientSecret ||
		form.Get("redirect_uri") != g.request.Get("redirect_uri") ||
		(g.request.Has("code_challenge") && g.request.Get("code_challenge") != encode(challenge[:])) {
		w.WriteHeader(http.StatusBadRequest)
		w.Write(encodeJSON(map[string]string{"error": "invalid_grant"}))
		return
	}
	g.redeemed = true
	w.Write(encodeJSON(map[string]string{
		"access_token": form.Get("code"),
		"id_token":     p.Sign(map[string]any{"sub": g.claims["sub"], "aud": id, "nonce": g.request.Get("nonce")}),
	}))
}

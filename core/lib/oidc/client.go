package oidc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"

	"granary/core/rt"
	"granary/core/rt/outbound"
)

// Limits of the requests to a provider, and of the cache of its metadata and keys.
const (
	responseMax    = 256 << 10 // bytes
	requestTimeout = 10 * time.Second
	cacheLifetime  = time.Hour
	staleMax       = 24 * time.Hour  // how long cached keys stay valid while the provider is unreachable
	refetchDelay   = time.Minute     // between two fetches while usable keys are cached
	retryDelay     = 2 * time.Second // between two fetches while none are
)

// The kinds of errors.
var (
	ErrInvalidToken = errors.New("invalid identity token")
	ErrExpiredToken = errors.New("the identity token has expired")
	// ErrProvider means that the provider is unreachable, or that its response is unusable.
	ErrProvider = errors.New("cannot use the identity provider")
	// ErrSignIn means that the verifier is malformed, or that the provider refused the authorization code.
	ErrSignIn = errors.New("sign-in failed")
)

// Provider identifies an OpenID provider.
type Provider struct {
	Issuer string
	// JWKS is a JSON Web Key Set. If it is not empty, it replaces the keys that the provider publishes.
	JWKS string
}

// metadata is a provider's discovery document with its signing keys. It is immutable.
type metadata struct {
	Issuer        string   `json:"issuer"`
	Authorization string   `json:"authorization_endpoint"`
	Token         string   `json:"token_endpoint"`
	UserInfo      string   `json:"userinfo_endpoint"`
	JWKS          string   `json:"jwks_uri"`
	Scopes        []string `json:"scopes_supported"`

	keys    []jose.JSONWebKey
	fetched time.Duration
}

// cacheEntry holds the metadata of one provider.
type cacheEntry struct {
	fetching *rt.Mutex // held during a fetch

	// The other fields are protected by Client.lock.
	metadata  *metadata // nil before the first successful fetch
	nextFetch time.Duration
	err       error // of the latest fetch
}

// Client talks to OpenID providers and caches their metadata and keys. It is safe for concurrent use.
type Client struct {
	env   rt.Env
	http  outbound.Client
	lock  rt.Locker
	cache map[Provider]*cacheEntry
}

// NewClient returns a Client that sends its requests through http. If that is nil, only providers with a fixed
// JWKS work.
func NewClient(env rt.Env, http outbound.Client) *Client {
	return &Client{env: env, http: http, lock: env.NewLock(), cache: map[Provider]*cacheEntry{}}
}

// CheckProvider verifies that a provider's fixed JWKS has a signing key or, without one, that the provider
// publishes such a key. It bypasses the cache.
//
// Errors: ErrProvider.
func (c *Client) CheckProvider(ctx context.Context, p Provider) (err error) {
	if p.JWKS != "" {
		_, err = parseKeys([]byte(p.JWKS))
	} else {
		_, err = c.fetchMetadata(ctx, p)
	}
	return err
}

// cachedMetadata returns a provider's metadata. It fetches it again if the cached copy is older than
// cacheLifetime or is not sufficient for the caller, but not more often than refetchDelay allows, because
// unauthenticated clients can cause such calls.
func (c *Client) cachedMetadata(ctx context.Context, p Provider, sufficient func(*metadata) bool) (*metadata, error) {
	c.lock.Lock()
	e := c.cache[p]
	if e == nil {
		e = &cacheEntry{fetching: rt.NewMutex(c.env)}
		c.cache[p] = e
	}

	m, now := e.metadata, c.env.Now()
	usable := m != nil && now-m.fetched < staleMax && sufficient(m)
	// While one request refreshes a usable copy, the others keep using it.
	hit := usable && (now-m.fetched < cacheLifetime || now < e.nextFetch)
	c.lock.Unlock()

	if hit {
		return m, nil
	}
	if err := e.fetching.Lock(ctx); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrProvider, err)
	}
	defer e.fetching.Unlock()

	c.refresh(p, e)
	c.lock.Lock()
	defer c.lock.Unlock()
	m = e.metadata
	if m == nil || c.env.Now()-m.fetched >= staleMax {
		return nil, e.err
	}
	if e.err != nil && !sufficient(m) {
		return nil, e.err
	}
	return m, nil
}

// refresh fetches a provider's metadata into e, unless the previous fetch is too recent. The caller holds
// e.fetching. The fetch does not end with the request that caused it: otherwise a client could keep the cache
// empty by disconnecting.
func (c *Client) refresh(p Provider, e *cacheEntry) {
	c.lock.Lock()
	due := c.env.Now() >= e.nextFetch
	if due {
		e.nextFetch = c.env.Now() + refetchDelay
	}
	c.lock.Unlock()

	if !due {
		return
	}
	m, err := c.fetchMetadata(c.env.Background(), p)
	if err != nil {
		c.env.Warn("cannot fetch the keys of an identity provider", "issuer", p.Issuer, "err", err)
	}

	c.lock.Lock()
	defer c.lock.Unlock()
	e.err = err
	if err == nil {
		e.metadata = m
	} else if e.metadata == nil || c.env.Now()+refetchDelay-e.metadata.fetched >= staleMax {
		e.nextFetch = c.env.Now() + retryDelay
	}
}

// fetchMetadata fetches and validates a provider's discovery document and keys.
func (c *Client) fetchMetadata(ctx context.Context, p Provider) (m *metadata, err error) {
	m = new(metadata)
	discovery := strings.TrimSuffix(p.Issuer, "/") + "/.well-known/openid-configuration"
	if err := c.getJSON(ctx, discovery, "", m); err != nil {
		return nil, err
	}
	if m.Issuer != p.Issuer {
		return nil, fmt.Errorf("%w: it calls itself %.200q, but is configured as %q", ErrProvider, m.Issuer, p.Issuer)
	}
	keys := json.RawMessage(p.JWKS)
	if p.JWKS == "" {
		if err := c.getJSON(ctx, m.JWKS, "", &keys); err != nil {
			return nil, err
		}
	}
	m.keys, err = parseKeys(keys)
	m.fetched = c.env.Now()
	return m, err
}

// parseKeys returns the public signing keys of a JSON Web Key Set. It skips encryption keys, secret keys and keys
// of unknown types, which providers publish beside their signing keys.
func parseKeys(jwks []byte) (keys []jose.JSONWebKey, err error) {
	var set struct{ Keys []json.RawMessage }
	if err := json.Unmarshal(jwks, &set); err != nil {
		return nil, fmt.Errorf("%w: invalid JWKS: %w", ErrProvider, err)
	}
	for _, raw := range set.Keys {
		var k jose.JSONWebKey
		if k.UnmarshalJSON(raw) == nil && k.Valid() && k.IsPublic() && k.Use != "enc" {
			keys = append(keys, k)
		}
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("%w: its JWKS has no public signing key", ErrProvider)
	}
	return keys, nil
}

// checkEndpoint verifies that a URL uses https or names a loopback host.
func checkEndpoint(endpoint string) error {
	u, err := outbound.ParseURL(endpoint)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrProvider, err)
	}
	if ip, _ := netip.ParseAddr(u.Hostname()); u.Scheme != "https" && !ip.IsLoopback() && u.Hostname() != "localhost" {
		return fmt.Errorf("%w: its endpoint %s does not use https", ErrProvider, endpoint)
	}
	return nil
}

// getJSON decodes the successful response to a GET into out.
func (c *Client) getJSON(ctx context.Context, endpoint, authorization string, out any) error {
	status, body, err := c.send(ctx, endpoint, authorization, "")
	if err != nil {
		return err
	}
	if status != http.StatusOK {
		return fmt.Errorf("%w: %s returned status %d", ErrProvider, endpoint, status)
	}
	if err := json.Unmarshal(body, out); err != nil {
		return fmt.Errorf("%w: invalid JSON from %s: %w", ErrProvider, endpoint, err)
	}
	return nil
}

// send sends a GET or, if form is not empty, a POST to a provider, and reads the response.
func (c *Client) send(ctx context.Context, endpoint, authorization, form string) (int, []byte, error) {
	if err := checkEndpoint(endpoint); err != nil {
		return 0, nil, err
	}
	if c.http == nil {
		return 0, nil, fmt.Errorf("%w: this node has no HTTP client", ErrProvider)
	}

	ctx, cancel := c.env.WithTimeout(ctx, requestTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, endpoint, strings.NewReader(form))
	if err != nil {
		return 0, nil, fmt.Errorf("%w: %w", ErrProvider, err)
	}

	r.Header.Set("Accept", "application/json")
	if authorization != "" {
		r.Header.Set("Authorization", authorization)
	}
	if form != "" {
		r.Method = http.MethodPost
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}

	resp, err := c.http.Do(r)
	if err != nil {
		return 0, nil, fmt.Errorf("%w: %w", ErrProvider, err)
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(io.LimitReader(resp.Body, responseMax+1))
	if err != nil {
		return 0, nil, fmt.Errorf("%w: read the response of %s: %w", ErrProvider, endpoint, err)
	}
	if len(body) > responseMax {
		return 0, nil, fmt.Errorf("%w: the response of %s exceeds %d bytes", ErrProvider, endpoint, responseMax)
	}
	return resp.StatusCode, body, nil
}

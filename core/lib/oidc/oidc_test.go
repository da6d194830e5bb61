package oidc

import (
	"crypto/ed25519"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"granary/core/rt"
	"granary/sim/outside"
	"granary/sim/sched"
)

const issuer = "https://id.example"

type fixture struct {
	env      rt.Env
	client   *Client
	provider *outside.Provider
	servers  outside.Servers
}

// run calls f in a simulation with one provider.
func run(t *testing.T, f func(*fixture)) { runMutant(t, "", f) }

func runMutant(t *testing.T, mutant string, f func(*fixture)) {
	s := sched.New(sched.Options{Seed: 1, Mutants: []string{mutant}})
	t.Cleanup(s.Stop)
	env := s.NewEnv(rt.NodeID{1}, "a")
	p := &outside.Provider{Issuer: issuer, Now: env.Wall, ClientID: "console", ClientSecret: "secret"}
	servers, done := outside.Servers{"id.example": p}, false
	env.Go("test", func() {
		f(&fixture{env, NewClient(env, servers.Client(env)), p, servers})
		done = true
	})
	if err := s.RunUntil(100*time.Hour, func() bool { return done }); err != nil {
		t.Fatal(err)
	}
}

func (f *fixture) verify(p Provider, text string) error {
	token, err := ParseToken(text)
	if err == nil {
		_, err = f.client.Verify(f.env.Background(), p, token, "granary")
	}
	return err
}

// sign returns a valid token in which one claim is replaced.
func (f *fixture) sign(name string, value any) string {
	claims := map[string]any{"sub": "job", "aud": "granary"}
	claims[name] = value
	return f.provider.Sign(claims)
}

// resign signs the payload of a token with a key that is not the provider's.
func resign(t *testing.T, token string, key jose.SigningKey, options *jose.SignerOptions) string {
	parsed, _ := ParseToken(token)
	signer, err := jose.NewSigner(key, options.WithHeader("kid", "key-0"))
	if err != nil {
		t.Error(err)
		return ""
	}
	signed, _ := signer.Sign(parsed.signed.UnsafePayloadWithoutVerification())
	text, _ := signed.CompactSerialize()
	return text
}

func TestVerifyAcceptsOnlyCurrentTokensOfTheProviderForTheAudience(t *testing.T) {
	run(t, func(f *fixture) {
		now, valid := f.env.Wall().Unix(), f.sign("sub", "job")
		parts := strings.Split(valid, ".")
		for _, c := range []struct {
			name, token string
			want        error
		}{
			{name: "valid", token: valid, want: nil},
			{name: "one of several audiences", token: f.sign("aud", []any{map[string]any{}, "granary"}), want: nil},
			{name: "another audience", token: f.sign("aud", "console"), want: ErrInvalidToken},
			{name: "no audience", token: f.sign("aud", nil), want: ErrInvalidToken},
			{name: "issuer with a slash", token: f.sign("iss", issuer+"/"), want: ErrInvalidToken},
			{name: "no subject", token: f.sign("sub", nil), want: ErrInvalidToken},
			{name: "no expiry", token: f.sign("exp", nil), want: ErrInvalidToken},
			{name: "expired within the leeway", token: f.sign("exp", now-50), want: nil},
			{name: "expired", token: f.sign("exp", now-61), want: ErrExpiredToken},
			{name: "early within the leeway", token: f.sign("nbf", now+50), want: nil},
			{name: "early", token: f.sign("nbf", now+70), want: ErrInvalidToken},
			{name: "start is not a number", token: f.sign("nbf", "soon"), want: ErrInvalidToken},
			{name: "too large", token: f.sign("pad", strings.Repeat("a", TokenMax)), want: ErrInvalidToken},
			{
				name:  "changed payload",
				token: parts[0] + "." + strings.Split(f.sign("sub", "other"), ".")[1] + "." + parts[2],
				want:  ErrInvalidToken,
			},
			{name: "algorithm none", token: "eyJhbGciOiJub25lIn0." + parts[1] + ".", want: ErrInvalidToken},
			{
				name: "HS256",
				token: resign(t, valid, jose.SigningKey{Algorithm: jose.HS256, Key: []byte(f.provider.JWKS())},
					&jose.SignerOptions{}),
				want: ErrInvalidToken,
			},
			{
				name: "key in the header",
				token: resign(t, valid, jose.SigningKey{
					Algorithm: jose.EdDSA,
					Key:       ed25519.NewKeyFromSeed(make([]byte, 32)),
				}, &jose.SignerOptions{EmbedJWK: true}),
				want: ErrInvalidToken,
			},
		} {
			for _, p := range []Provider{{issuer, ""}, {issuer, f.provider.JWKS()}} {
				if err := f.verify(p, c.token); !errors.Is(err, c.want) {
					t.Errorf("%s: got %v, want %v", c.name, err, c.want)
				}
			}
		}
	})
}

// A token for STS does not sign anybody in to the console, even with the right nonce.
func TestSignInChecksTheAudience(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("oidc: audience ignored") {
		runMutant(t, mutant, func(f *fixture) {
			verifier := strings.Repeat("a", 43)
			f.servers["id.example"] = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != "/token" {
					f.provider.ServeHTTP(w, r)
					return
				}
				w.Write([]byte(`{"id_token":"` + f.sign("nonce", hashVerifier(labelNonce, verifier)) + `"}`))
			})
			app := Application{Provider: Provider{Issuer: issuer}, ClientID: "console"}
			if _, err := f.client.FinishSignIn(f.env.Background(), app, "0", verifier); (err == nil) != (mutant != "") {
				t.Errorf("with mutant %q: %v", mutant, err)
			}
		})
	}
}

func TestKeyCache(t *testing.T) {
	run(t, func(f *fixture) {
		for _, step := range []struct {
			name       string
			wait       time.Duration
			generation int
			down       bool
			requests   int
			want       error
		}{
			{name: "down at first use", wait: 0, generation: 0, down: true, requests: 1, want: ErrProvider},
			{name: "no immediate retry", wait: 0, generation: 0, requests: 0, want: ErrProvider},
			{name: "retry", wait: retryDelay, generation: 0, requests: 2, want: nil},
			{name: "cached", wait: 0, generation: 0, requests: 0, want: nil},
			{name: "unknown key within a minute", wait: 0, generation: 1, requests: 0, want: ErrInvalidToken},
			{name: "unknown key after a minute", wait: refetchDelay, generation: 1, requests: 2, want: nil},
			{name: "withdrawn key", wait: 0, generation: 0, requests: 0, want: ErrInvalidToken},
			{name: "refresh after an hour", wait: cacheLifetime, generation: 1, requests: 2, want: nil},
			{
				name:       "stale keys during an outage",
				wait:       23 * time.Hour,
				generation: 1,
				down:       true,
				requests:   1,
				want:       nil,
			},
			{name: "outage of a day", wait: time.Hour, generation: 1, down: true, requests: 1, want: ErrProvider},
			{name: "recovery", wait: retryDelay, generation: 1, requests: 2, want: nil},
		} {
			f.env.Sleep(f.env.Background(), step.wait)
			f.provider.KeyGeneration = step.generation
			f.provider.Down = step.down
			f.provider.Requests = 0
			err := f.verify(Provider{Issuer: issuer}, f.sign("sub", "job"))
			if !errors.Is(err, step.want) || f.provider.Requests != step.requests {
				t.Errorf("%s: %v after %d requests, want %v after %d", step.name, err, f.provider.Requests, step.want,
					step.requests)
			}
		}
	})
}

func TestUnusableDiscovery(t *testing.T) {
	run(t, func(f *fixture) {
		f.servers["keys.example"] = f.provider
		for document, want := range map[string]string{
			`{"issuer":"https://other.example","jwks_uri":"https://keys.example/keys"}`: "calls itself",
			`{"issuer":"https://id.example","jwks_uri":"http://keys.example/keys"}`:     "does not use https",
			`{"issuer":"https://id.example","jwks_uri":"https://id.example/keys"}`:      "no public signing key",
			strings.Repeat(" ", responseMax+1):                                          "exceeds",
		} {
			f.servers["id.example"] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Write([]byte(document))
			})
			err := f.client.CheckProvider(f.env.Background(), Provider{Issuer: issuer})
			if !errors.Is(err, ErrProvider) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	})
}

// The console sends the browser to the authorization endpoint, so it must be a web address with TLS.
func TestSignInChecksTheAuthorizationEndpoint(t *testing.T) {
	for endpoint, want := range map[string]error{
		"https://id.example/auth": nil,
		"http://id.example/auth":  ErrProvider,
		"ftp://localhost/auth":    ErrProvider,
	} {
		run(t, func(f *fixture) {
			f.servers["id.example"] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Write([]byte(`{"issuer":"` + issuer + `","authorization_endpoint":"` + endpoint +
					`","token_endpoint":"` + issuer + `/token"}`))
			})
			app := Application{Provider: Provider{issuer, f.provider.JWKS()}, ClientID: "console"}
			_, _, err := f.client.StartSignIn(f.env.Background(), app, strings.Repeat("a", 43))
			if !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", endpoint, err, want)
			}
		})
	}
}

func TestSignInIsBoundToItsVerifier(t *testing.T) {
	run(t, func(f *fixture) {
		ctx := f.env.Background()
		mine := strings.Repeat("a", 43)
		other := strings.Repeat("b", 43)
		app := Application{
			Provider:     Provider{Issuer: issuer},
			ClientID:     "console",
			ClientSecret: "secret",
			RedirectURL:  "https://console.example/",
		}
		anna := map[string]any{"sub": "1", "preferred_username": "anna", "iss": "https://other.example"}
		target, _, err := f.client.StartSignIn(ctx, app, mine)
		if err != nil {
			t.Error(err)
		}
		code := f.provider.Authorize(target, anna)
		if _, err := f.client.FinishSignIn(ctx, app, code, other); !errors.Is(err, ErrSignIn) {
			t.Errorf("another verifier: %v", err)
		}
		claims, err := f.client.FinishSignIn(ctx, app, code, mine)
		if err != nil || claims.Text("preferred_username") != "anna" || claims.Text("iss") != issuer {
			t.Errorf("got %v, %v; want the name from UserInfo and the issuer from the ID token", claims, err)
		}
		code = f.provider.Authorize(strings.ReplaceAll(target, "code_challenge", "ignored"), anna)
		if _, err := f.client.FinishSignIn(ctx, app, code, other); !errors.Is(err, ErrInvalidToken) {
			t.Errorf("another verifier at a provider without PKCE: %v", err)
		}
		if _, _, err := f.client.StartSignIn(ctx, app, "short"); !errors.Is(err, ErrSignIn) {
			t.Errorf("a short verifier: %v", err)
		}
	})
}

//fuzz:strangers
func FuzzParseToken(f *testing.F) {
	p := outside.Provider{Issuer: issuer, Now: func() time.Time { return time.Unix(1e9, 0) }}
	f.Add(p.Sign(nil))
	f.Fuzz(func(t *testing.T, text string) {
		if token, err := ParseToken(text); err == nil && (token.Issuer() == "" || len(token.signed.Signatures) != 1) {
			t.Errorf("accepted %q", text)
		}
	})
}

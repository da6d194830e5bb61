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
			{"valid", valid, nil},
			{"one of several audiences", f.sign("aud", []any{map[string]any{}, "granary"}), nil},
			{"another audience", f.sign("aud", "console"), ErrInvalidToken},
			{"no audience", f.sign("aud", nil), ErrInvalidToken},
			{"issuer with a slash", f.sign("iss", issuer+"/"), ErrInvalidToken},
			{"no subject", f.sign("sub", nil), ErrInvalidToken},
			{"no expiry", f.sign("exp", nil), ErrInvalidToken},
			{"expired within the leeway", f.sign("exp", now-50), nil},
			{"expired", f.sign("exp", now-61), ErrExpiredToken},
			{"early within the leeway", f.sign("nbf", now+50), nil},
			{"early", f.sign("nbf", now+70), ErrInvalidToken},
			{"start is not a number", f.sign("nbf", "soon"), ErrInvalidToken},
			{"too large", f.sign("pad", strings.Repeat("a", TokenMax)), ErrInvalidToken},
			{"changed payload", parts[0] + "." + strings.Split(f.sign("sub", "other"), ".")[1] + "." + parts[2],
				ErrInvalidToken},
			{"algorithm none", "eyJhbGciOiJub25lIn0." + parts[1] + ".", ErrInvalidToken},
			{"HS256", resign(t, valid, jose.SigningKey{Algorithm: jose.HS256, Key: []byte(f.provider.JWKS())},
				&jose.SignerOptions{}), ErrInvalidToken},
			{"key in the header", resign(t, valid, jose.SigningKey{Algorithm: jose.EdDSA,
				Key: ed25519.NewKeyFromSeed(make([]byte, 32))}, &jose.SignerOptions{EmbedJWK: true}), ErrInvalidToken},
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
			{"down at first use", 0, 0, true, 1, ErrProvider},
			{"no immediate retry", 0, 0, false, 0, ErrProvider},
			{"retry", retryDelay, 0, false, 2, nil},
			{"cached", 0, 0, false, 0, nil},
			{"unknown key within a minute", 0, 1, false, 0, ErrInvalidToken},
			{"unknown key after a minute", refetchDelay, 1, false, 2, nil},
			{"withdrawn key", 0, 0, false, 0, ErrInvalidToken},
			{"refresh after an hour", cacheLifetime, 1, false, 2, nil},
			{"stale keys during an outage", 23 * time.Hour, 1, true, 1, nil},
			{"outage of a day", time.Hour, 1, true, 1, ErrProvider},
			{"recovery", retryDelay, 1, false, 2, nil},
		} {
			f.env.Sleep(f.env.Background(), step.wait)
			f.provider.KeyGeneration, f.provider.Down, f.provider.Requests = step.generation, step.down, 0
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
	for endpoint, want := range map[string]error{"https://id.example/auth": nil,
		"http://id.example/auth": ErrProvider, "ftp://localhost/auth": ErrProvider} {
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
		ctx, mine, other := f.env.Background(), strings.Repeat("a", 43), strings.Repeat("b", 43)
		app := Application{Provider: Provider{Issuer: issuer}, ClientID: "console", ClientSecret: "secret",
			RedirectURL: "https://console.example/"}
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

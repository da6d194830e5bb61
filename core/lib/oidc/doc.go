// Package oidc implements the relying party of OpenID Connect: it verifies a provider's JSON Web Tokens, and signs
// people in by the authorization code flow with PKCE.
//
// The contract:
//
//  1. The caller chooses the provider, from its own configuration. No URL and no key is ever taken from a token.
//  2. A token is accepted only if it has an asymmetric signature by a key of that provider, names exactly that
//     issuer and the expected audience, has a subject, and has not expired.
//  3. All endpoints use https, except on loopback. Redirects are not followed.
//  4. Sign-in keeps no state at the node. The state, the nonce and the code challenge all derive from a verifier
//     that the browser keeps, so any node can finish a sign-in that another has started.
//
// Source: OpenID Connect Core 1.0 and Discovery 1.0, RFC 7519 (JWT), RFC 7636 (PKCE).
//
// This package is not public API, and may change at any time.
package oidc

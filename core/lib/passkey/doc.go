// Package passkey implements the server's side of WebAuthn (W3C Web Authentication, Level 3) for discoverable
// credentials. It verifies the responses of authenticators with github.com/go-webauthn/webauthn, and issues
// challenges that can be redeemed once, at any node.
//
// The contract with the caller is:
//
//  1. A response is accepted only if RelyingParty has verified it and Challenges.Redeem has then succeeded for its
//     challenge. In this order, unauthenticated clients create no state.
//  2. The authenticator must have verified the user, by a PIN or biometrics, so a passkey replaces the password.
//  3. Attestation and signature counters are ignored. Synchronized passkeys have neither, and a counter would
//     make every sign-in a write to all nodes.
//
// This package is not public API, and may change at any time.
package passkey

// Package peopleapi implements the admin operations that concern people: users, groups and roles, their sign-in
// with passwords, passkeys and OpenID providers, and their places, keys and share links.
//
// This package is not public API, and may change at any time.
package peopleapi

// Package identity stores access keys, users, groups, roles, share links, OpenID providers and admin tokens. It
// resolves the credentials of a request to a [Caller], and knows buckets only by name.
//
// [Store] manages access keys, share links, users, groups and roles, and authenticates S3 requests. Each other subject
// has a type, in the Store's field of the same name:
//
//   - [Passwords], [Passkeys] and [Invitations] are the built-in sign-in.
//   - [Providers] stores OpenID providers, and [SingleSignOn] finds the user or role for their tokens.
//   - [ConsoleSessions] keeps a person signed in after either kind of sign-in.
//   - [AdminTokens] stores the tokens of the admin API.
//   - [Backup] saves and restores all of these.
//
// Users, groups, roles and share links are rows of the table of access keys, so grants, ownership and backups treat
// them alike. Temporary credentials are not stored; see [Session]. The package keeps these invariants:
//
//  1. Lookups read this node's copy under a lease, so a revocation takes effect everywhere within table.LeaseDuration.
//  2. Each setting of a row is merged separately, so no change undoes a concurrent revocation of another setting. A
//     deletion wins against all concurrent changes.
//  3. A reference to a parent, group, grantee or token owner names one incarnation, so a namesake inherits nothing.
//  4. A sign-in never takes a name that is or was in use, and two creations of one name never merge their settings.
//  5. A missing or unverified claim grants nothing, and lifts no restriction.
//  6. An invitation sets at most one password. A Paxos register decides which, and holds the hash until the row has
//     it, so any node can complete an interrupted acceptance.
//  7. A new invitation wins against every change made under an earlier one, regardless of clocks.
//  8. A built-in session is valid only under the password with which it began, and while the user has no
//     single sign-on.
//  9. A restore that no replica can correct revives no session of a user, and no invitation.
//  10. A deleted name is taken again only with Key.ReuseName, also after a backup has been restored. Only the deletion
//     of a generated ID is ever forgotten.
//
// DESIGN.md describes the lifetime of console sessions, and how a single one is ended.
//
// This package is not public API, and may change at any time.
package identity

// Package mail serves the mail store of core/mail over the network with IMAP, LMTP and SMTP submission, and
// provides TLS and the production cryptography. docs/how-to/mail.md is the operator's guide.
//
// A [Server] serves a store on a set of listeners. The store needs a [Vault] and, when it runs inside a node,
// a [Gateway] that routes its requests to the node's endpoints. [Importer] copies an account from another
// IMAP server. [Server.WebHandler] serves the account page and the settings for mail clients.
//
// The tests refer to these rules by number:
//
//  1. Passwords are accepted only over TLS or from the same machine.
//  2. A client IP address may send ten wrong passwords, and then one per minute. An account tolerates fifty,
//     and then one per minute, from IP addresses that have not logged in to it before. An IPv6 /48 counts as one
//     address. Its clients that have logged in to an account share ten more attempts for that account.
//  3. LMTP accepts only clients on the same machine or in the networks that the operator configures.
//  4. A message is rejected permanently only if a retry cannot succeed. A truncated message is not delivered,
//     unless its own sender closes TLS cleanly in the middle of the last BDAT chunk.
//  5. Users can send mail only from their own addresses.
//  6. The memory used for messages in transit and for password hashing is bounded.
package mail

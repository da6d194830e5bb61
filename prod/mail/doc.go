// Package mail puts the mail of core/mail on the network: IMAP, LMTP and submission, with TLS and real
// cryptography. See docs/how-to/mail.md.
//
// A [Server] serves listeners over a store. The store needs a [Vault], and on a node a [Gateway], which takes
// its requests to the node's endpoints. [Importer] copies an account of another IMAP server.
//
// The rules, which the tests cite:
//
//  1. A password is accepted only by TLS, or from this machine.
//  2. An address may send ten wrong passwords, and then one a minute. An account takes fifty, and then
//     one a minute, from addresses that have not logged in to it.
//  3. LMTP accepts only clients on this machine, and in the networks that the operator names.
//  4. A message is refused for good only if trying again cannot help. A message that was cut off is not
//     delivered, unless its own author ends TLS in order within the last chunk of BDAT.
//  5. Users send only in their own name.
//  6. The memory for messages in hand and for stretching passwords is bounded.
package mail

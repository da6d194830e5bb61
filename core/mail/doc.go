// Package mail stores encrypted mailboxes in K2V and S3, and lets any number of servers use them
// concurrently.
//
// A [Store] is one server's handle on the mail data. It is an ordinary K2V and S3 client and has no
// persistent state of its own. [Store.Recipient] delivers mail without any user secret. [Store.Login] returns
// an [Account], from which a [Mailbox] is opened.
//
// A mailbox is stored as a checkpoint (a snapshot) and a log of the later changes, one K2V row each. A UID
// claim is a log row that reserves a range of IMAP UIDs for one server's new messages. A blob is the content
// of a message. Each server encrypts with its own content keys, which it wraps to the public key of the
// user's root key; only the user's passwords can decrypt that root key.
//
// The package guarantees:
//
//  1. An acknowledged message is preserved byte for byte until it is expunged. A retry after a failure may
//     store it twice.
//  2. A mailbox and a UID identify the same message on all servers, permanently.
//  3. A client can resume on another server from the UIDNext and HighestModSeq that it last saw, without
//     missing a message or a change.
//  4. Concurrent flag changes on different servers all take effect. If two conflict, the later one wins.
//
// The bucket "mail" is the address directory. All other data is in one bucket per user:
//
//	mail     K2V address   ADDRESS     names of the users' buckets
//	mail-ID  K2V account   user        public key, root keys encrypted by each password, quota, vacation reply
//	                       tree      * mailbox names, and unencrypted filing rules
//	                       usage       total message size, for the quota
//	                       swept       time of the last garbage collection
//	         K2V receipts  HASH        time of a vacation reply, or of a partial delivery to an alias
//	         K2V imports   GEN/ID    * receipts of imported messages and mailboxes
//	         K2V keys      ID          content key, wrapped to the public key
//	         K2V summary/X BLOB      * header, MIME structure, key and chunk offsets of a message
//	         K2V box/ID    m…        * UID claim, later rewritten with its messages
//	                       c…, u…    * change, conditional change
//	                       s           pointer to the current checkpoint
//	         K2V probe     RANDOM      test of conditional writes, deleted at once
//	         S3  raw/BLOB            * message content, in chunks
//	         S3  state/ID/N          * checkpoint: a snapshot of the mailbox
//	         S3  index/ID/N          * search index: the text filters of 256 UIDs
//	             index/ID/N.headers  * their header keys, for SORT, THREAD and SEARCH
//
// Values marked * are encrypted, except for the UIDs, timestamps and sizes in log rows. DESIGN.md describes
// the protocol.
//
// This package is not public API, and may change at any time.
package mail

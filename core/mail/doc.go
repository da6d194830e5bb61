// Package mail keeps mailboxes in K2V and S3, encrypted, for any number of servers at once.
//
// A [Store] is one server's access. It speaks to granary as any client does, and keeps nothing of its own.
// [Store.Recipient] delivers without a secret; [Store.Login] gives an [Account], which opens a [Mailbox].
//
// The contract with the caller:
//
//  1. A message that was acknowledged stays, byte for byte, until it is expunged. After a failure it may be
//     there twice.
//  2. A mailbox and a UID name one message, at all servers and for ever.
//  3. A client may go on at another server with the UIDNext and HighestModSeq that it was told: it misses no
//     message and no change.
//  4. Changes of flags at several servers all count. Of two that contradict, the later one wins.
//
// The bucket "mail" is the directory. Each user has a bucket with all the rest:
//
//	mail     K2V address   ADDRESS     the user's bucket
//	mail-ID  K2V account   user        public key, the root under each password, quota
//	                       tree      * names of the mailboxes
//	                       usage       bytes of all messages, for the quota
//	                       swept       when garbage was last removed
//	         K2V keys      ID          a content key, wrapped to the public key
//	         K2V summary/X BLOB      * header, MIME structure, key and chunks of a message
//	         K2V box/ID    m…        * a claim of UIDs, and then the messages that have them
//	                       c…, u…    * a change; a conditional change
//	                       s           names the checkpoint
//	         S3  raw/BLOB            * a message, in chunks
//	         S3  state/ID/N          * a checkpoint: the mailbox after all rows that it lists
//
// Values with a * are encrypted; the UIDs, stamps and sizes of rows are not. DESIGN.md has the protocol.
package mail

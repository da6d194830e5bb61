// Package imap serves IMAP4rev1 (RFC 3501) and IMAP4rev2 (RFC 9051) over the mailboxes of package mail.
// Sockets, TLS and compression are the caller's, behind [Conn].
//
// A session reads a whole command with its literals, parses it into an action, and runs that. The parser
// changes nothing, so a wrong command has no effect. Commands run one at a time, in their order.
//
// The contract with clients:
//
//  1. A session never shows a new message below a UIDNEXT that it has told.
//  2. Sequence numbers change only when a command allows it. Until then expunged messages can be fetched.
//  3. SELECT, EXAMINE, NOOP, CHECK and STATUS see all that any server has acknowledged before. So do EXPUNGE
//     and CLOSE before they remove a message. Other commands see what this server has heard, and every change
//     of their own session.
//  4. A client with QRESYNC is never told a HIGHESTMODSEQ above an expunge that is withheld.
//  5. A session ends with BYE when its password is removed, or another session deletes its mailbox.
//  6. NO [UNAVAILABLE] means that the command may have happened or not.
//
// Memory: sessions share the list of messages of a view. A session copies it only while it withholds an
// expunge. Between commands it has one buffer, of 4 KiB. FETCH holds up to 100 summaries and a few MiB of
// messages. Large literals count against a budget of the server, of which each user has a share.
//
// Round trips: FETCH asks for summaries in batches, and reads 32 messages at the same time. It also does so
// for a client that sends many FETCH commands of one message each, without waiting.
//
// Where the standards leave a choice, the answers are those of Dovecot 2.3. These differences are meant:
//
//   - No message has \Recent.
//   - INTERNALDATE keeps the zone that APPEND gave it.
//   - FETCH and SEARCH tell of changes before their results, not after them.
//   - A conditional STORE tells the state of each of its messages, also of those that it left.
//   - A mailbox name in UTF-8 is understood before the client has enabled that.
//   - STORE after EXAMINE is refused, not ignored.
//   - A session that deletes its own mailbox goes on, with none selected.
//   - SELECT tells the first unseen message only if that is among the first 1,000.
package imap

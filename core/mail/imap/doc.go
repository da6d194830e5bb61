// Package imap implements an IMAP4rev1 (RFC 3501) and IMAP4rev2 (RFC 9051) server on top of package mail. The
// caller provides sockets, TLS and compression through [Conn].
//
// A session reads a complete command including its literals, parses it, and then executes it. Parsing has no
// side effects, so a malformed command changes nothing. Commands run one at a time, in order.
//
// The server guarantees to clients:
//
//  1. A session never reports a new message with a UID below a UIDNEXT that it has already reported.
//  2. Sequence numbers change only during commands that permit it. Until then, expunged messages can still be
//     fetched.
//  3. SELECT, EXAMINE, NOOP, CHECK and STATUS observe every write that any server acknowledged earlier, as do
//     EXPUNGE and CLOSE before they remove a message. Other commands observe this server's cached state,
//     which includes all of the session's own changes.
//  4. A QRESYNC client never receives a HIGHESTMODSEQ above an expunge that has not been reported to it yet.
//  5. A session ends with BYE when its password is revoked or another session deletes its selected mailbox.
//  6. NO [UNAVAILABLE] means that the outcome of the command is unknown.
//
// Memory: sessions share a view's message list, and a session copies it only while it withholds an expunge.
// Between commands, a session holds one 4 KiB buffer. FETCH holds up to 100 summaries and a few MiB of
// message content. Large literals count against a server-wide budget, of which each user gets a share.
//
// Round trips: FETCH requests summaries in batches and reads 32 messages concurrently. It does the same for a
// client that pipelines many single-message FETCH commands.
//
// Where the standards allow a choice, responses match Dovecot 2.3, with these intentional differences:
//
//   - No message has the \Recent flag.
//   - INTERNALDATE keeps the time zone given to APPEND.
//   - FETCH and SEARCH report mailbox changes before their results instead of after them.
//   - A conditional STORE reports the state of every addressed message, including unchanged messages.
//   - UTF-8 mailbox names are accepted even before the client enables UTF-8.
//   - STORE after EXAMINE is rejected instead of ignored.
//   - A session that deletes its own selected mailbox continues with no mailbox selected.
//   - SELECT reports the first unseen message only if it is among the first 1,000.
//
// This package is not public API, and may change at any time.
package imap

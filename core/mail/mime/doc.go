// Package mime parses the MIME structure of a mail message and formats it for IMAP.
//
// The package guarantees:
//
//  1. All functions are pure, accept arbitrary bytes, and run in linear time. Lines may end with CRLF or a
//     bare LF. Offsets and sizes refer to the unmodified bytes.
//  2. A message needs to be parsed only once. The result of [Parse] is enough to locate sections and produce
//     BODYSTRUCTURE without the message's bytes.
//  3. A serialized [Part] is at most 256 KiB. A message has at most 2,000 parts, and the last part absorbs
//     the remainder. Parts nest at most 32 deep, and a deeper container is treated as
//     application/octet-stream. Header fields that do not fit are omitted from BODYSTRUCTURE, with types and
//     encodings omitted last.
//  4. The Append functions produce valid IMAP syntax for any message. Their output contains no NUL, and
//     non-ASCII bytes appear only in literals.
//
// Where the standards allow a choice or a message violates them, results match Dovecot 2.3, as verified by
// bench/internal/mail/compare. These differences are intentional:
//
//   - Dovecot sends and counts a bare LF as CRLF.
//   - A malformed Content-Type is treated as text/plain, as RFC 2045 recommends. Dovecot reports an empty
//     type.
//   - More of a malformed parameter or address is preserved. Empty elements of an address list are omitted.
//   - A message enclosed in message/global has sections, as IMAP4rev2 specifies.
//   - Malformed base64 is decoded as far as possible. Dovecot rejects BINARY for it.
//   - Previews may come from enclosed messages and nested HTML, but never from attachments or titles.
//   - Some strings are quoted where Dovecot sends a literal, and vice versa.
//
// Sources: RFC 5322 (message format), RFC 2045 to 2047 and 2231 (MIME), RFC 9051 (IMAP), RFC 8970 (PREVIEW).
//
// This package is not public API, and may change at any time.
package mime

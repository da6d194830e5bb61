// Package mime finds the parts of a mail message, and describes them as IMAP does.
//
// The contract with the caller:
//
//  1. All functions are pure, accept any bytes, and take time in proportion to their input. A line ends with
//     CRLF or with LF alone. Offsets and sizes count the bytes as they are.
//  2. Parse runs once for a message. Its result gives sections and BODYSTRUCTURE without the message's bytes.
//  3. A stored Part takes at most 256 KiB. A message has at most 2,000 parts: the last one takes the rest.
//     Parts nest at most 32 deep: a deeper container is application/octet-stream. Header fields that do not
//     fit are missing in BODYSTRUCTURE, types and encodings last.
//  4. What the Append functions write follows IMAP's grammar, whatever the message is. It has no NUL. Bytes
//     beyond ASCII stand in literals.
//
// Where the standards leave a choice, or a message breaks them, the answers are those of Dovecot 2.3.
// bench/mail/compare checks that. These differences are meant:
//
//   - Dovecot sends and counts a bare LF as CRLF.
//   - A malformed Content-Type is text/plain, as RFC 2045 advises. Dovecot has an empty type.
//   - Of a malformed parameter or address more is kept. An empty element of an address list is left out.
//   - The message in a message/global has sections, as IMAP4rev2 says.
//   - Malformed base64 is decoded as far as possible. Dovecot refuses BINARY for it.
//   - A preview also comes from enclosed messages and nested HTML, and never from attachments or titles.
//   - Some strings are quoted where Dovecot sends a literal, and the reverse.
//
// Sources: RFC 5322 (header), RFC 2045 to 2047 and 2231 (MIME), RFC 9051 (IMAP), RFC 8970 (PREVIEW).
package mime

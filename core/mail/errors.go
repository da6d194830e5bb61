package mail

import "errors"

// Sentinel errors, to be tested with errors.Is. Any other error means that the store is unavailable: the
// outcome of the operation is unknown, and the client should retry later.
var (
	// ErrNoUser means that no user has the given address.
	ErrNoUser = errors.New("no such user")
	// ErrPassword means that authentication failed because the address or the password is wrong.
	ErrPassword = errors.New("wrong address or password")
	// ErrNoMailbox means that the mailbox does not exist or has been deleted.
	ErrNoMailbox = errors.New("no such mailbox")
	// ErrNoMessage means that the message was expunged and its content is no longer retained.
	ErrNoMessage = errors.New("no such message")
	// ErrExists means that a mailbox name or an email address is already in use.
	ErrExists = errors.New("already exists")
	// ErrInvalid means that the request can never succeed, for example because of a malformed name.
	ErrInvalid = errors.New("invalid")
	// ErrLimit means that a limit on the number of mailboxes, messages, keywords, passwords or UIDs would be
	// exceeded.
	ErrLimit = errors.New("limit exceeded")
	// ErrTooBig means that a message is larger than Config.MessageMax.
	ErrTooBig = errors.New("the message is too big")
	// ErrQuota means that storing a message would exceed the user's quota.
	ErrQuota = errors.New("over quota")
	// ErrDamaged means that a stored value fails its checksum, cannot be decrypted, or is inconsistent.
	ErrDamaged = errors.New("damaged")
	// ErrUnsupported means that a stored value is intact, but has a format that this version does not know. Unlike
	// a damaged value, it is never skipped, rebuilt or deleted.
	ErrUnsupported = errors.New("not supported by this version of granary")
)

// SMTPReply maps the result of a delivery to an SMTP or LMTP reply code and enhanced status code (RFC 5321,
// RFC 3463). Unrecognized errors map to a transient failure (4xx), so that the sender retries and no mail is
// lost.
func SMTPReply(err error) (code int, status [3]int) {
	switch {
	case err == nil:
		return 250, [3]int{2, 0, 0}
	case errors.Is(err, ErrNoUser):
		return 550, [3]int{5, 1, 1}
	case errors.Is(err, ErrTooBig):
		return 552, [3]int{5, 3, 4}
	case errors.Is(err, ErrQuota):
		return 452, [3]int{4, 2, 2}
	}
	return 451, [3]int{4, 3, 0}
}

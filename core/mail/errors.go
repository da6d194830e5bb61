package mail

import "errors"

// The kinds of errors, for errors.Is. Every other error means that the store is out of reach: the operation
// may have happened or not, and the client should try again later.
var (
	// ErrNoUser means that an address belongs to nobody.
	ErrNoUser = errors.New("no such user")
	// ErrPassword means that a login is refused: the address or the password is wrong.
	ErrPassword = errors.New("wrong address or password")
	// ErrNoMailbox means that a mailbox does not exist, or was deleted meanwhile.
	ErrNoMailbox = errors.New("no such mailbox")
	// ErrNoMessage means that the content of a message is gone: it was expunged long ago.
	ErrNoMessage = errors.New("no such message")
	// ErrExists means that a name or an address is taken.
	ErrExists = errors.New("already exists")
	// ErrInvalid means that a request can never succeed, such as one with a wrong name.
	ErrInvalid = errors.New("invalid")
	// ErrLimit means that there would be too many mailboxes, keywords, passwords or UIDs.
	ErrLimit = errors.New("over a limit")
	// ErrTooBig means that a message is longer than Config.MessageMax.
	ErrTooBig = errors.New("the message is too big")
	// ErrQuota means that the user has no room for a message.
	ErrQuota = errors.New("over quota")
	// ErrDamaged means that a stored value cannot be decrypted or decoded.
	ErrDamaged = errors.New("damaged")
)

// Reply returns the code and the enhanced status with which LMTP and SMTP answer the result of a delivery
// (RFC 5321, RFC 3463). The sender tries again after a code below 500; only then no mail is lost.
func Reply(err error) (code int, status [3]int) {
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

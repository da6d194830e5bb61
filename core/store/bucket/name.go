package bucket

import (
	"fmt"
	"net/netip"
	"strings"
)

// CheckName validates a bucket name. The name must consist of 3 to 63 lower-case letters, digits, hyphens and
// dots, start and end with a letter or digit, and have no consecutive dots. It must not be an IPv4 address or
// start with a prefix that S3 reserves.
func CheckName(name string) error {
	bad := func(why string) error {
		return fmt.Errorf("bucket name %.80q: %w: %s", name, ErrInvalidName, why)
	}
	if len(name) < 3 || len(name) > 63 {
		return bad("it must have 3 to 63 characters")
	}
	for i := range len(name) {
		c := name[i]
		alnum := c >= 'a' && c <= 'z' || c >= '0' && c <= '9'
		if !alnum && (c != '-' && c != '.' || i == 0 || i == len(name)-1) {
			return bad("only lower-case letters, digits, hyphens and dots, a letter or digit at both ends")
		}
	}
	if strings.Contains(name, "..") {
		return bad("it must not have two dots in a row")
	}
	if a, err := netip.ParseAddr(name); err == nil && a.Is4() {
		return bad("it must not look like an IP address")
	}
	for _, prefix := range []string{"xn--", "sthree-", "amzn-s3-demo-"} {
		if strings.HasPrefix(name, prefix) {
			return bad("the prefix " + prefix + " is reserved")
		}
	}
	return nil
}

// MailKey is the ID of the access key that owns the mail server's buckets.
const MailKey = "granary-mail"

// MailDirectory is the name of the bucket that holds the mail addresses. Only MailKey may create it, because
// another owner could block the setup of mail or route mail to their own buckets.
const MailDirectory = "mail"

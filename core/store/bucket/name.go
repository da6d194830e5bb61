package bucket

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"granary/core/store/identity"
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
		alnum := (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9')
		if !alnum && ((c != '-' && c != '.') || i == 0 || i == len(name)-1) {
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

// Reservation protects the buckets of an application that keeps the data of many people under one access key.
// Identity policies do not apply to the buckets of that key, so that a policy for all buckets does not open them.
type Reservation struct {
	// Application names the application in messages, such as "the backup service". It must not be empty.
	Application string
	// Owner is the application's access key.
	Owner identity.KeyID
	// Names lists the bucket names that only Owner may create.
	Names []string
}

// findReservedName returns the reservation that lists a bucket name.
func findReservedName(all []Reservation, name string) (Reservation, bool) {
	for _, r := range all {
		if slices.Contains(r.Names, name) {
			return r, true
		}
	}
	return Reservation{}, false
}

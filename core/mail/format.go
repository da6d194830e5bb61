package mail

import "fmt"

// accountFormat determines the encodings that may be written to a user's bucket. It takes the place of the
// cluster's feature level, which a server outside the cluster cannot see. See "Formats" in DESIGN.md.
type accountFormat uint16

const (
	// formatInitial has the encodings of version 0.1.
	formatInitial accountFormat = 1
	// formatMax is the highest format that this build supports.
	formatMax = formatInitial
)

// decodeProfile decodes a stored profile. A nil value decodes to the zero profile.
//
// Errors: ErrUnsupported, ErrDamaged.
func decodeProfile(value []byte) (profile, error) {
	p, err := decodeUnencrypted[profile](value, kindProfile)
	if err == nil && value != nil && (p.Format < formatInitial || p.Format > formatMax) {
		return profile{}, fmt.Errorf("%w: the account has format %d, but this version supports %d to %d: use the "+
			"version of granary that wrote it", ErrUnsupported, p.Format, formatInitial, formatMax)
	}
	return p, err
}

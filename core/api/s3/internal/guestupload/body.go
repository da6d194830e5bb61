package guestupload

import (
	"granary/core/service/quota"
	"granary/core/store/object"
)

// reservationStep is the number of bytes that arrive between two reservations.
const reservationStep = 1 << 20

// reservingBody reserves quota and space for a file as its bytes arrive. If the announced size were reserved, a guest
// could keep the owner from writing by announcing a large file and sending almost nothing.
type reservingBody struct {
	object.Body
	reserve       func(quota.Size) error
	metadataBytes int64 // the charge for the object besides its content
	unreserved    int64 // the bytes that have arrived since the last reservation
}

// Read implements io.Reader. It fails once the file no longer fits.
func (b *reservingBody) Read(p []byte) (int, error) {
	n, err := b.Body.Read(p)
	b.unreserved += int64(n)
	if err == nil && b.unreserved >= reservationStep {
		err = b.reserve(quota.Size{Bytes: b.unreserved})
		b.unreserved = 0
	}
	return n, err
}

// Sums reserves the rest of the object. The store calls it after the last Read, and stores nothing if it fails.
func (b *reservingBody) Sums() (object.BodyDigests, error) {
	sums, err := b.Body.Sums()
	if err == nil {
		err = b.reserve(quota.Size{Objects: 1, Bytes: b.unreserved + b.metadataBytes})
	}
	return sums, err
}

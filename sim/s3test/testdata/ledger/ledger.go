package ledger

import (
	"context"
	"errors"
)

// ErrConflict means that the ledger has changed since it was read.
var ErrConflict = errors.New("the ledger has changed")

// Book appends an entry, which is a unique word. After an error, the entry may or may not have been booked.
func Book(ctx context.Context, s *Store, entry string) error {
	for {
		entries, etag, err := s.Read(ctx)
		if err != nil {
			return err
		}
		err = s.Replace(ctx, append(entries, entry), etag)
		if !errors.Is(err, ErrConflict) {
			return err
		}
	}
}

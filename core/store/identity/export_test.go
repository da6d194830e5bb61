package identity

import (
	"context"
	"time"
)

// StampKey writes an access key as a member whose clock is ahead would.
func (s *Store) StampKey(ctx context.Context, k Key, ahead time.Duration) error {
	_, err := s.writeKey(ctx, k, keyRow{}, s.clock.Wall().Add(ahead))
	return err
}

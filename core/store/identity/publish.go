package identity

import "time"

// LinkExpiry returns the time at which a share link ends: its own expiry, unless the maximum lifetime that an
// operator has set ends it earlier.
func (s *Store) LinkExpiry(link Key) (time.Time, error) {
	lifetime, err := s.config.LinkLifetime()
	if end := link.Created.Add(lifetime); lifetime > 0 && end.Before(link.Expires) {
		return end, err
	}
	return link.Expires, err
}

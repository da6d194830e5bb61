package accessapi

import (
	"context"
	"testing"

	"granary/core/store/identity"
)

// expiredKeys is a KeyStore in which every key has expired.
type expiredKeys struct{ KeyStore }

func (expiredKeys) Key(_ context.Context, id identity.KeyID) (identity.Key, error) {
	return identity.Key{ID: id}, identity.ErrKeyExpired
}

// TestExpiredKeyIsFound checks that operators can still inspect and renew a key that has expired.
func TestExpiredKeyIsFound(t *testing.T) {
	h := &Handler{Keys: expiredKeys{}}
	if k, err := h.findKey(t.Context(), "GKA"); err != nil || k.ID != "GKA" {
		t.Errorf("got %v, %v, want the key GKA", k, err)
	}
}

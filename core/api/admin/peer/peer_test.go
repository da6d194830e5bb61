package peer

import "testing"

// TestPeerFailuresNeedErrorStatus checks that a peer cannot choose a status that denotes success, or for which
// net/http panics.
func TestPeerFailuresNeedErrorStatus(t *testing.T) {
	for status, valid := range map[int]bool{-1: false, 200: false, 404: true, 503: true, 1000: false} {
		resp := response{JSON: []byte(`{"code":"x"}`), Status: status}
		if _, err := resp.decodeFailure(); (err == nil) != valid {
			t.Errorf("status %d: error %v, want valid = %v", status, err, valid)
		}
	}
}

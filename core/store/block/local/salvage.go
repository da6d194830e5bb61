package local

import (
	"errors"
	"fmt"
	"iter"

	"granary/core/lib/erasure"
)

// Salvager restores blocks from the files of stopped nodes. The zero value is ready for use by one task.
type Salvager struct{ decoder *decoder }

// RestoreBlock returns the verified content of block h, given the files that any disks have for it. It stops at the
// first intact copy, or as soon as it has enough fragments. The result is valid until the next call.
//
// Errors: ErrNotFound, ErrCorrupt.
func (s *Salvager) RestoreBlock(h Hash, files iter.Seq[[]byte]) ([]byte, error) {
	var fragments []erasure.Fragment
	corrupt := 0
	for stored := range files {
		if f, err := ParseFragment(h, stored); err == nil {
			if content := decodeAnyCombination(h, []erasure.Fragment{f}, fragments); content != nil {
				return content, nil
			}
			fragments = append(fragments, f)
		} else if content, err := s.decodeCopy(h, stored); err == nil {
			return content, nil
		} else {
			corrupt++
		}
	}

	switch {
	case len(fragments) > 0:
		return nil, fmt.Errorf("%w: %v needs %d matching fragments, and the disks have %d", ErrNotFound, h,
			fragments[0].Data, len(fragments))
	case corrupt > 0:
		return nil, fmt.Errorf("%w: %v", ErrCorrupt, h)
	}
	return nil, fmt.Errorf("%w: %v", ErrNotFound, h)
}

// decodeCopy returns the verified content of a stored copy of block h.
func (s *Salvager) decodeCopy(h Hash, stored []byte) (content []byte, err error) {
	switch end := len(stored) - TrailerLen; {
	case end >= 0 && stored[end] == formPlain:
		content = stored[:end]
	case end >= 0 && stored[end] == formZstd:
		if s.decoder == nil {
			s.decoder = newDecoder()
		}
		content, err = s.decoder.decode(stored[:end])
	default:
		err = errors.New("unknown encoding")
	}
	if err != nil || HashOf(content) != h {
		return nil, errors.Join(fmt.Errorf("block %v: %w", h, ErrCorrupt), err)
	}
	return content, nil
}

// decodeAnyCombination completes chosen with others in every way, until the result has the hash h. Fragments with
// valid checksums can still belong to different codes, or have been computed wrongly.
func decodeAnyCombination(h Hash, chosen, others []erasure.Fragment) []byte {
	missing := chosen[0].Data - len(chosen)
	if missing == 0 {
		if content, err := erasure.Decode(nil, chosen); err == nil && HashOf(content) == h {
			return content
		}
		return nil
	}
	for i := 0; i+missing <= len(others); i++ {
		if content := decodeAnyCombination(h, append(chosen, others[i]), others[i+1:]); content != nil {
			return content
		}
	}
	return nil
}

package codec

import (
	"bytes"
	"errors"
)

// readErrorMarker begins a placeholder. Open looks for it only in a value that fails its checksum, so it cannot hide an
// intact one.
const readErrorMarker = "\x00granary: read error\x00"

// NewReadErrorPlaceholder returns the bytes that a storage engine hands out in place of a sealed value that its disk
// has failed to read, because a kv.Reader cannot return an error. Open answers them with ErrReadFailed. They must never
// be stored.
//
// size is that of the value in bytes. The result is at least as long, so that a scan which is limited by bytes does not
// attempt more reads on a failing disk than on a sound one.
func NewReadErrorPlaceholder(size int) []byte {
	placeholder := make([]byte, max(size, len(readErrorMarker)))
	copy(placeholder, readErrorMarker)
	return placeholder
}

// IsReadErrorPlaceholder reports whether data is a result of NewReadErrorPlaceholder.
func IsReadErrorPlaceholder(data []byte) bool { return bytes.HasPrefix(data, []byte(readErrorMarker)) }

// IsUnreadable reports whether err is ErrCorrupt or ErrReadFailed: the value exists, but its content is unknown.
func IsUnreadable(err error) bool { return errors.Is(err, ErrCorrupt) || errors.Is(err, ErrReadFailed) }

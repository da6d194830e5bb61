package app

import "granary/prod/internal/config"

// Size is a flag or an argument that holds a number of bytes; see [config.Size]. It is never negative.
type Size int64

// UnmarshalText implements [encoding.TextUnmarshaler].
func (s *Size) UnmarshalText(text []byte) error {
	size, err := config.ParseSize(string(text))
	*s = Size(size)
	return err
}

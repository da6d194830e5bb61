package loss

import (
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"granary/core/service/verify"
)

// ErrBadCursor means that a cursor is not one that a page has returned.
var ErrBadCursor = errors.New("invalid cursor")

// cursor is a position in the list: the local key of the next row or, after the last row, a position among the objects.
type cursor struct {
	row     []byte
	objects *verify.ScanPosition
}

// objectsFormat is the text form of a position among the objects. That of a row is hexadecimal.
const objectsFormat = "%q %q %q %t %d %x"

// String returns the text that parseCursor accepts.
func (c cursor) String() string {
	if p := c.objects; p != nil {
		return fmt.Sprintf(objectsFormat, p.Bucket, p.Key, p.Version, p.Finished, p.Blocks, p.ID[:])
	}
	return hex.EncodeToString(c.row)
}

func parseCursor(text string) (c cursor, err error) {
	if !strings.HasPrefix(text, `"`) {
		if c.row, err = hex.DecodeString(text); err != nil {
			return c, ErrBadCursor
		}
		return c, nil
	}
	var p verify.ScanPosition
	var id []byte
	_, err = fmt.Sscanf(text, objectsFormat, &p.Bucket, &p.Key, &p.Version, &p.Finished, &p.Blocks, &id)
	if err != nil || p.Blocks < 0 || len(id) != len(p.ID) {
		return c, ErrBadCursor
	}
	copy(p.ID[:], id)
	return cursor{objects: &p}, nil
}

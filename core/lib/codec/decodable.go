package codec

import (
	"encoding/binary"
	"fmt"
	"unicode/utf8"
)

// CBOR major types and the first additional-information value that announces length bytes (RFC 8949 §3).
const (
	majorUint     = 0
	majorNegative = 1
	majorBytes    = 2
	majorText     = 3
	majorArray    = 4
	majorMap      = 5
	majorTag      = 6
	majorSimple   = 7
	argInline     = 24
	itemNull      = 0xf6 // the encoding of nil
)

// checkDecodable verifies that Unmarshal will accept data: all text is UTF-8 and no limit is exceeded. data
// comes from the encoder and is assumed to be well-formed. The check reads only item heads and text, and does
// not allocate. An error has only its Kind and Cause set.
func checkDecodable(data []byte) *Error {
	if len(data)+SealSize > SizeMax {
		return &Error{Kind: ErrLimit, Cause: fmt.Errorf("%d bytes, at most %d", len(data), SizeMax-SealSize)}
	}

	var remaining [DepthMax + 1]uint64 // items remaining in each open array or map
	for depth := 0; len(data) > 0; {
		major, arg, size := parseItemHead(data)
		data = data[size:]
		children := uint64(0)
		switch major {
		case majorText:
			if !utf8.Valid(data[:arg]) {
				return &Error{Kind: ErrText, Cause: fmt.Errorf("string %.80q", data[:arg])}
			}
			data = data[arg:]
		case majorBytes:
			data = data[arg:]
		case majorArray:
			if arg > ArrayMax {
				return &Error{Kind: ErrLimit, Cause: fmt.Errorf("array of %d elements, at most %d", arg, ArrayMax)}
			}
			children = arg
		case majorMap:
			if arg > MapMax {
				return &Error{Kind: ErrLimit, Cause: fmt.Errorf("map of %d pairs, at most %d", arg, MapMax)}
			}
			children = 2 * arg
		}

		container := major == majorArray || major == majorMap
		if container && depth == DepthMax {
			return &Error{Kind: ErrLimit, Cause: fmt.Errorf("nested deeper than %d", DepthMax)}
		}

		// A container counts as one item of its parent as soon as it opens.
		if depth > 0 {
			remaining[depth]--
		}
		if container {
			depth++
			remaining[depth] = children
		}

		// One item may be the last of several nested containers, and an empty container is complete at once.
		for depth > 0 && remaining[depth] == 0 {
			depth--
		}
	}
	return nil
}

// parseItemHead reads the initial byte and the argument of a CBOR item. size is their combined length in
// bytes.
func parseItemHead(data []byte) (major byte, arg uint64, size int) {
	major, info := data[0]>>5, data[0]&31
	switch info {
	case argInline:
		return major, uint64(data[1]), 2
	case argInline + 1:
		return major, uint64(binary.BigEndian.Uint16(data[1:])), 3
	case argInline + 2:
		return major, uint64(binary.BigEndian.Uint32(data[1:])), 5
	case argInline + 3:
		return major, binary.BigEndian.Uint64(data[1:]), 9
	}
	return major, uint64(info), 1
}

package mail

import (
	"bufio"
	"errors"
	"io"
	"slices"
)

var errDeflate = errors.New("the compressed stream is corrupt")

// windowSize is the maximum distance of a DEFLATE back-reference.
const windowSize = 32 << 10

// inflater is a DEFLATE (RFC 1951) decompressor that returns each block's data as soon as the block ends,
// without reading any further bits. mbsync and Mutt require this, because they end a command with zlib's
// partial flush and then wait for the response. The standard library withholds such data, and
// klauspost/compress reads up to ten bits ahead.
type inflater struct {
	in      *bufio.Reader
	bits    uint // buffered input bits, least significant first
	numBits int  // number of valid bits in bits
	err     error

	final               bool         // the current block is the last
	literals, distances *huffmanCode // codes of the current block; nil between blocks and in a stored block
	stored              int          // bytes remaining in a stored block
	length, distance    int          // remainder of the current back-reference
	written             int64        // total bytes of output
	window              []byte       // ring buffer of the last windowSize output bytes
}

func newInflater(in io.Reader) *inflater {
	return &inflater{in: bufio.NewReader(in), window: make([]byte, windowSize)}
}

// Read implements io.Reader. After an error, all further calls return that error.
func (i *inflater) Read(p []byte) (n int, err error) {
	for n < len(p) && i.err == nil {
		var b int
		switch {
		case i.length > 0:
			b = int(i.window[(i.written-int64(i.distance))%windowSize])
			i.length--
		case i.stored > 0:
			b = i.readBits(8)
			i.stored--
		case i.literals != nil:
			b = i.readSymbol(i.literals)
			if b > 255 {
				i.readBackReference(b)
				continue
			}
		case n > 0: // a block has ended
			return n, nil
		default:
			i.beginBlock()
			continue
		}
		if i.err == nil {
			p[n], i.window[i.written%windowSize] = byte(b), byte(b)
			n, i.written = n+1, i.written+1
		}
	}
	return n, i.err
}

// fail records err unless an error is already recorded. Afterwards, readBits returns zero.
func (i *inflater) fail(err error) {
	if i.err == nil {
		i.err = err
	}
}

// readBits consumes the next n bits, where n <= 16, and returns them as a number.
func (i *inflater) readBits(n int) int {
	for ; i.numBits < n && i.err == nil; i.numBits += 8 {
		b, err := i.in.ReadByte()
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		i.bits, i.err = i.bits|uint(b)<<i.numBits, err
	}
	if i.err != nil {
		return 0
	}
	value := i.bits & (1<<n - 1)
	i.bits, i.numBits = i.bits>>n, i.numBits-n
	return int(value)
}

// beginBlock reads a block header (RFC 1951 §3.2.3).
func (i *inflater) beginBlock() {
	if i.final {
		i.fail(io.EOF)
		return
	}

	i.final = i.readBits(1) == 1

	// The values of BTYPE in RFC 1951, section 3.2.3.
	const (
		blockStored  = 0
		blockFixed   = 1
		blockDynamic = 2
	)
	switch i.readBits(2) {
	case blockStored:
		i.readBits(i.numBits) // skip to the next byte boundary
		i.stored = i.readBits(16)
		if i.stored^i.readBits(16) != 0xffff {
			i.fail(errDeflate)
		}
	case blockFixed:
		i.literals, i.distances = fixedLiterals, fixedDistances
	case blockDynamic:
		i.readDynamicHuffmanCodes()
	default:
		i.fail(errDeflate)
	}
}

// readBackReference handles a literal/length symbol above 255. It either ends the block or reads the length and
// distance of a back-reference (RFC 1951 §3.2.5).
func (i *inflater) readBackReference(symbol int) {
	switch {
	case symbol == 256:
		i.literals, i.distances = nil, nil
		return
	case symbol == 285:
		i.length = 258
	case symbol > 285:
		i.fail(errDeflate)
	default:
		i.length = 3 + i.readExtraBits(symbol-257, 4)
	}
	i.distance = 1 + i.readExtraBits(i.readSymbol(i.distances), 2)
	if int64(i.distance) > min(i.written, windowSize) {
		i.fail(errDeflate)
	}
}

// readExtraBits returns the value of a length or distance symbol, consuming its extra bits. The first two
// groups of symbols have no extra bits, and each later group has one more than the previous group.
func (i *inflater) readExtraBits(symbol, group int) int {
	if symbol < 2*group {
		return symbol
	}
	extra := symbol/group - 1
	return (group+symbol%group)<<extra + i.readBits(extra)
}

// readDynamicHuffmanCodes reads a block's dynamic Huffman codes (RFC 1951 §3.2.7).
func (i *inflater) readDynamicHuffmanCodes() {
	literals := 257 + i.readBits(5)
	distances := 1 + i.readBits(5)
	given := 4 + i.readBits(4)
	order := []int{16, 17, 18, 0, 8, 7, 9, 6, 10, 5, 11, 4, 12, 3, 13, 2, 14, 1, 15}
	first := make([]int, len(order))
	for _, symbol := range order[:given] {
		first[symbol] = i.readBits(3)
	}

	var lengths []int
	for c := newHuffmanCode(first); len(lengths) < literals+distances && i.err == nil; {
		switch symbol := i.readSymbol(c); {
		case symbol < 16:
			lengths = append(lengths, symbol)
		case symbol == 17:
			lengths = append(lengths, repeatCodeLength(0, 3+i.readBits(3))...)
		case symbol == 18:
			lengths = append(lengths, repeatCodeLength(0, 11+i.readBits(7))...)
		case len(lengths) > 0:
			lengths = append(lengths, repeatCodeLength(lengths[len(lengths)-1], 3+i.readBits(2))...)
		default:
			i.fail(errDeflate)
		}
	}

	if len(lengths) != literals+distances {
		i.fail(errDeflate)
		return
	}
	i.literals, i.distances = newHuffmanCode(lengths[:literals]), newHuffmanCode(lengths[literals:])
}

func repeatCodeLength(length, times int) []int { return slices.Repeat([]int{length}, times) }

// huffmanCode is a canonical Huffman code (RFC 1951 §3.2.2). Element n lists, in order, the symbols with an
// n-bit code word.
type huffmanCode [16][]uint16

var (
	fixedLiterals = newHuffmanCode(slices.Concat(repeatCodeLength(8, 144), repeatCodeLength(9, 112),
		repeatCodeLength(7, 24), repeatCodeLength(8, 8)))
	fixedDistances = newHuffmanCode(repeatCodeLength(5, 30))
)

// newHuffmanCode builds a code from the code length of each symbol. A zero length marks an unused symbol.
func newHuffmanCode(lengths []int) *huffmanCode {
	c := new(huffmanCode)
	for symbol, length := range lengths {
		if length > 0 {
			c[length] = append(c[length], uint16(symbol))
		}
	}
	return c
}

// readSymbol decodes one Huffman symbol, one bit at a time.
func (i *inflater) readSymbol(c *huffmanCode) int {
	rank := 0 // rank of the bits read so far among the code words of that length
	for _, symbols := range c[1:] {
		if i.numBits > 0 { // inlined fast path of readBits(1)
			rank = rank<<1 | int(i.bits&1)
			i.bits = i.bits >> 1
			i.numBits = i.numBits - 1
		} else {
			rank = rank<<1 | i.readBits(1)
		}
		if rank < len(symbols) {
			return int(symbols[rank])
		}
		rank -= len(symbols)
	}
	i.fail(errDeflate)
	return 0
}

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
func (f *inflater) Read(p []byte) (n int, err error) {
	for n < len(p) && f.err == nil {
		var b int
		switch {
		case f.length > 0:
			b = int(f.window[(f.written-int64(f.distance))%windowSize])
			f.length--
		case f.stored > 0:
			b = f.readBits(8)
			f.stored--
		case f.literals != nil:
			if b = f.readSymbol(f.literals); b > 255 {
				f.readBackReference(b)
				continue
			}
		case n > 0: // a block has ended
			return n, nil
		default:
			f.beginBlock()
			continue
		}
		if f.err == nil {
			p[n], f.window[f.written%windowSize] = byte(b), byte(b)
			n, f.written = n+1, f.written+1
		}
	}
	return n, f.err
}

// fail records err unless an error is already recorded. Afterwards, readBits returns zero.
func (f *inflater) fail(err error) {
	if f.err == nil {
		f.err = err
	}
}

// readBits consumes the next n bits, where n <= 16, and returns them as a number.
func (f *inflater) readBits(n int) int {
	for ; f.numBits < n && f.err == nil; f.numBits += 8 {
		b, err := f.in.ReadByte()
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		f.bits, f.err = f.bits|uint(b)<<f.numBits, err
	}
	if f.err != nil {
		return 0
	}
	value := f.bits & (1<<n - 1)
	f.bits, f.numBits = f.bits>>n, f.numBits-n
	return int(value)
}

// beginBlock reads a block header (RFC 1951 §3.2.3).
func (f *inflater) beginBlock() {
	if f.final {
		f.fail(io.EOF)
		return
	}

	f.final = f.readBits(1) == 1

	const blockStored, blockFixed, blockDynamic = 0, 1, 2 // BTYPE in RFC 1951, section 3.2.3
	switch f.readBits(2) {
	case blockStored:
		f.readBits(f.numBits) // skip to the next byte boundary
		if f.stored = f.readBits(16); f.stored^f.readBits(16) != 0xffff {
			f.fail(errDeflate)
		}
	case blockFixed:
		f.literals, f.distances = fixedLiterals, fixedDistances
	case blockDynamic:
		f.readDynamicHuffmanCodes()
	default:
		f.fail(errDeflate)
	}
}

// readBackReference handles a literal/length symbol above 255. It either ends the block or reads the length and
// distance of a back-reference (RFC 1951 §3.2.5).
func (f *inflater) readBackReference(symbol int) {
	switch {
	case symbol == 256:
		f.literals, f.distances = nil, nil
		return
	case symbol == 285:
		f.length = 258
	case symbol > 285:
		f.fail(errDeflate)
	default:
		f.length = 3 + f.readExtraBits(symbol-257, 4)
	}
	f.distance = 1 + f.readExtraBits(f.readSymbol(f.distances), 2)
	if int64(f.distance) > min(f.written, windowSize) {
		f.fail(errDeflate)
	}
}

// readExtraBits returns the value of a length or distance symbol, consuming its extra bits. The first two
// groups of symbols have no extra bits, and each later group has one more than the previous group.
func (f *inflater) readExtraBits(symbol, group int) int {
	if symbol < 2*group {
		return symbol
	}
	extra := symbol/group - 1
	return (group+symbol%group)<<extra + f.readBits(extra)
}

// readDynamicHuffmanCodes reads a block's dynamic Huffman codes (RFC 1951 §3.2.7).
func (f *inflater) readDynamicHuffmanCodes() {
	literals, distances, given := 257+f.readBits(5), 1+f.readBits(5), 4+f.readBits(4)
	order := []int{16, 17, 18, 0, 8, 7, 9, 6, 10, 5, 11, 4, 12, 3, 13, 2, 14, 1, 15}
	first := make([]int, len(order))
	for _, symbol := range order[:given] {
		first[symbol] = f.readBits(3)
	}

	var lengths []int
	for c := newHuffmanCode(first); len(lengths) < literals+distances && f.err == nil; {
		switch symbol := f.readSymbol(c); {
		case symbol < 16:
			lengths = append(lengths, symbol)
		case symbol == 17:
			lengths = append(lengths, repeatCodeLength(0, 3+f.readBits(3))...)
		case symbol == 18:
			lengths = append(lengths, repeatCodeLength(0, 11+f.readBits(7))...)
		case len(lengths) > 0:
			lengths = append(lengths, repeatCodeLength(lengths[len(lengths)-1], 3+f.readBits(2))...)
		default:
			f.fail(errDeflate)
		}
	}

	if len(lengths) != literals+distances {
		f.fail(errDeflate)
		return
	}
	f.literals, f.distances = newHuffmanCode(lengths[:literals]), newHuffmanCode(lengths[literals:])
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
func (f *inflater) readSymbol(c *huffmanCode) int {
	rank := 0 // rank of the bits read so far among the code words of that length
	for _, symbols := range c[1:] {
		if f.numBits > 0 { // inlined fast path of readBits(1)
			rank, f.bits, f.numBits = rank<<1|int(f.bits&1), f.bits>>1, f.numBits-1
		} else {
			rank = rank<<1 | f.readBits(1)
		}
		if rank < len(symbols) {
			return int(symbols[rank])
		}
		rank -= len(symbols)
	}
	f.fail(errDeflate)
	return 0
}

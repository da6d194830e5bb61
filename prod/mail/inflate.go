package mail

import (
	"bufio"
	"errors"
	"io"
	"slices"
)

var errDeflate = errors.New("the compressed stream is corrupt")

// windowSize is how far a match may reach back.
const windowSize = 32 << 10

// inflater decompresses DEFLATE (RFC 1951). It returns the data of each block at its end, and waits for no
// bit beyond. mbsync and Mutt need that: they end commands by zlib's partial flush, and then wait for the
// answer. The standard library holds such data back, and klauspost/compress reads up to ten bits ahead.
type inflater struct {
	in    *bufio.Reader
	bits  uint // read from in but not used yet; the next one is the lowest
	count int  // of those
	err   error

	final               bool   // the current block is the last
	literals, distances *code  // of the current block; nil between blocks, and in a stored one
	stored              int    // bytes that are left of a stored block
	length, distance    int    // what is left of a match
	written             int64  // bytes since the start
	window              []byte // the last windowSize of them, as a ring
}

func newInflater(in io.Reader) *inflater {
	return &inflater{in: bufio.NewReader(in), window: make([]byte, windowSize)}
}

// Read implements io.Reader. After an error, every call returns that error.
func (f *inflater) Read(p []byte) (n int, err error) {
	for n < len(p) && f.err == nil {
		var b int
		switch {
		case f.length > 0:
			b = int(f.window[(f.written-int64(f.distance))%windowSize])
			f.length--
		case f.stored > 0:
			b = f.take(8)
			f.stored--
		case f.literals != nil:
			if b = f.symbol(f.literals); b > 255 {
				f.match(b)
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

// fail records the first error. Then take returns zeros.
func (f *inflater) fail(err error) {
	if f.err == nil {
		f.err = err
	}
}

// take returns the next n bits as a number; n <= 16.
func (f *inflater) take(n int) int {
	for ; f.count < n && f.err == nil; f.count += 8 {
		b, err := f.in.ReadByte()
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		f.bits, f.err = f.bits|uint(b)<<f.count, err
	}
	if f.err != nil {
		return 0
	}
	value := f.bits & (1<<n - 1)
	f.bits, f.count = f.bits>>n, f.count-n
	return int(value)
}

// beginBlock reads the header of a block (§3.2.3).
func (f *inflater) beginBlock() {
	if f.final {
		f.fail(io.EOF)
		return
	}
	f.final = f.take(1) == 1
	switch f.take(2) {
	case 0:
		f.take(f.count) // up to the end of the byte
		if f.stored = f.take(16); f.stored^f.take(16) != 0xffff {
			f.fail(errDeflate)
		}
	case 1:
		f.literals, f.distances = fixedLiterals, fixedDistances
	case 2:
		f.readCodes()
	default:
		f.fail(errDeflate)
	}
}

// match reads the length and the distance that begin with a symbol, or ends the block (§3.2.5).
func (f *inflater) match(symbol int) {
	switch {
	case symbol == 256:
		f.literals, f.distances = nil, nil
		return
	case symbol == 285:
		f.length = 258
	case symbol > 285:
		f.fail(errDeflate)
	default:
		f.length = 3 + f.number(symbol-257, 4)
	}
	f.distance = 1 + f.number(f.symbol(f.distances), 2)
	if int64(f.distance) > min(f.written, windowSize) {
		f.fail(errDeflate)
	}
}

// number reads the extra bits of a symbol. After the first two groups, each group of symbols has one more.
func (f *inflater) number(symbol, group int) int {
	if symbol < 2*group {
		return symbol
	}
	extra := symbol/group - 1
	return (group+symbol%group)<<extra + f.take(extra)
}

// readCodes reads the Huffman codes of a block (§3.2.7).
func (f *inflater) readCodes() {
	literals, distances, given := 257+f.take(5), 1+f.take(5), 4+f.take(4)
	order := []int{16, 17, 18, 0, 8, 7, 9, 6, 10, 5, 11, 4, 12, 3, 13, 2, 14, 1, 15}
	first := make([]int, len(order))
	for _, symbol := range order[:given] {
		first[symbol] = f.take(3)
	}
	var lengths []int
	for c := newCode(first); len(lengths) < literals+distances && f.err == nil; {
		switch symbol := f.symbol(c); {
		case symbol < 16:
			lengths = append(lengths, symbol)
		case symbol == 17:
			lengths = append(lengths, repeat(0, 3+f.take(3))...)
		case symbol == 18:
			lengths = append(lengths, repeat(0, 11+f.take(7))...)
		case len(lengths) > 0:
			lengths = append(lengths, repeat(lengths[len(lengths)-1], 3+f.take(2))...)
		default:
			f.fail(errDeflate)
		}
	}
	if len(lengths) != literals+distances {
		f.fail(errDeflate)
		return
	}
	f.literals, f.distances = newCode(lengths[:literals]), newCode(lengths[literals:])
}

func repeat(length, times int) []int { return slices.Repeat([]int{length}, times) }

// code is a canonical Huffman code (§3.2.2): for each length in bits, its symbols in order.
type code [16][]uint16

var (
	fixedLiterals  = newCode(slices.Concat(repeat(8, 144), repeat(9, 112), repeat(7, 24), repeat(8, 8)))
	fixedDistances = newCode(repeat(5, 30))
)

// newCode takes the length of each symbol; 0: the symbol is not used.
func newCode(lengths []int) *code {
	c := new(code)
	for symbol, length := range lengths {
		if length > 0 {
			c[length] = append(c[length], uint16(symbol))
		}
	}
	return c
}

// symbol reads one symbol of a code, bit by bit.
func (f *inflater) symbol(c *code) int {
	rank := 0 // of the bits so far, among the words of their length
	for _, symbols := range c[1:] {
		if f.count > 0 { // take, without its cost
			rank, f.bits, f.count = rank<<1|int(f.bits&1), f.bits>>1, f.count-1
		} else {
			rank = rank<<1 | f.take(1)
		}
		if rank < len(symbols) {
			return int(symbols[rank])
		}
		rank -= len(symbols)
	}
	f.fail(errDeflate)
	return 0
}
